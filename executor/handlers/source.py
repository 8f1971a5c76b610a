"""Where handlers come from: a *source* is what a runner loads when it starts, and all that it can run.

One executor may have many: Python modules, a plugin of a certain version, a jar, a C library. The rules are the same for each:

- Only runners load it. The node and the fork server know sources by this value, and handlers by what a runner declares in its hello
  (`Handler.source` then says where they came from). Nothing foreign is ever imported where it could hurt others.
- Each source has runners of its own; a task is never sent to a runner of another. So a JVM lives only where jars run, and two plugins may
  need two versions of one library.
- A source never changes. New code is a new source of the same name with another `version`.
- A source that cannot be loaded is told with its reason, and costs the others nothing.

A new kind is a name in `Kind` and a case in `worker_process/loading.py`: a function that takes the source, in a fresh worker process, and
answers with its handlers (`RegisteredHandler`: a declaration, and a function that is called with the task's arguments and, if it wants it,
the context). It raises HandlerLoadError for people. What it imports it imports there, so that only runners that need a library pay for it.
Time-outs, measurements, output, leases and retries come with the runner. `form` is for kinds whose code wants one kind of runner.

A remote source is the exception: it is not loaded here, its runners come by themselves (`Scheduler.arrived`) and go when they like. All
that have the same handlers are runners of one source, so its name and version have to say what they are.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from quorate.executor.errors import FrameError
from quorate.executor.fields import from_fields, to_fields
from quorate.executor.task import Form

# Option of a PYTHON source, as often as one likes: where its modules are looked for before the node's own
PATH = "path"


class Kind(StrEnum):
    """The type of a `Source`, which determines how it is loaded.

    Attributes:
        PYTHON: `Source.parts` are module names.
        JAVA: `Source.parts` are paths of jars, and each option name is a JVM option.
        NATIVE: `Source.parts` are paths of shared libraries that implement `quorate.h`.
        HTTP: `Source.parts` are `NAME=URL` strings, one for each service.
        REMOTE: The handlers belong to remote workers, which connect to the executor themselves.
    """

    PYTHON = "python"
    JAVA = "java"
    NATIVE = "native"
    HTTP = "http"
    REMOTE = "remote"


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """A set of handlers that are loaded together: Python modules, jars, C libraries or HTTP services.

    Each source has its own runners, so a source that fails to load does not affect the others. To deploy new code, pass
    `Executor.load` a source with the same name and a different version.

    Attributes:
        name: Display name, which all versions of the source share.
        kind: How the source is loaded.
        parts: The modules, files or services to load. See `Kind`.
        version: Version string.
        options: `(name, value)` pairs for the loader. For Python, each `("path", directory)` pair is searched for
            modules before the node's own path.
        form: The type of runner to use, or `None` to choose it for each handler by measurement. A task that must run
            alone always gets a process to itself.
    """

    name: str
    kind: Kind = Kind.PYTHON
    parts: tuple[str, ...] = ()
    version: str = "1"
    options: tuple[tuple[str, str], ...] = ()
    form: Form | None = None

    def __str__(self) -> str:
        return f"{self.name} {self.version}"

    @property
    def is_remote(self) -> bool:
        """Whether the handlers belong to remote workers."""
        return self.kind is Kind.REMOTE

    def again(self) -> Source:
        """Return a copy with a new version, for reloading: `1.4` becomes `1.4+1`, and then `1.4+2`."""
        version, _, count = self.version.rpartition("+")
        again = f"{version}+{int(count) + 1}" if version and count.isdecimal() else f"{self.version}+1"
        return replace(self, version=again)

    def to_fields(self) -> list[object]:
        """Return the source as a list of plain values, which is sent to a starting worker."""
        return to_fields(self)

    @staticmethod
    def from_fields(fields: object) -> Source:
        """Rebuild a source from plain values.

        Args:
            fields: The result of `to_fields`.

        Returns:
            The source.

        Raises:
            FrameError: The values are not a valid source.
        """
        try:
            return from_fields(Source, fields)
        except (TypeError, ValueError):
            raise FrameError(f"invalid description of a handler source: {fields!r:.500}") from None


PLAIN = Source(name="modules")  # Python and no module at all: for functions that are submitted


def of_modules(modules: tuple[str, ...]) -> Source:
    """Python modules by name, as they are found on the path of the node."""
    return replace(PLAIN, parts=modules)


def of_jars(jars: Sequence[str], options: Sequence[str] = ()) -> Source:
    """Create a source for Java handlers. They run in parallel threads of one JVM.

    Args:
        jars: Paths of the jars.
        options: JVM options, such as `"-Xmx1g"`.

    Returns:
        A source named `java`.
    """
    return Source(
        name="java",
        kind=Kind.JAVA,
        parts=tuple(map(str, jars)),
        options=tuple((option, "") for option in options),
        form=Form.THREADS,
    )


def of_libraries(libraries: Sequence[str]) -> Source:
    """Create a source for C handlers.

    Each process runs one task at a time, because C code may not be thread-safe and cannot be interrupted.

    Args:
        libraries: Paths of shared libraries that implement `quorate.h`.

    Returns:
        A source named `native`.
    """
    return Source(name="native", kind=Kind.NATIVE, parts=tuple(map(str, libraries)), form=Form.PROCESS)


def of_services(services: Sequence[str]) -> Source:
    """Create a source whose handlers send each task to an HTTP service, from an event loop.

    Args:
        services: One `NAME=URL` string for each handler.

    Returns:
        A source named `http`.
    """
    return Source(name="http", kind=Kind.HTTP, parts=tuple(services), form=Form.LOOP)
