"""Sources of handlers. A *source* is the code that a runner loads at startup, and the only code that it can run.

An executor can have many sources, such as Python modules, a version of a plugin, a jar or a C library.

- Only runners load a source, so user code cannot harm the node or the fork server. These two see only the `Source`
  object, and the node learns of the source's handlers from a runner's first message.
- Each source has its own runners. A JVM therefore runs only where jars do, and two plugins can use different versions
  of a library.
- A source is immutable. New code is a new source with the same name and a different `version`.
- A source that fails to load is reported with the reason, and does not affect the others.

To add a kind of source, add a member to `Kind` and a case to `worker_process/loading.py`. The loader runs in a fresh
worker process, and returns `RegisteredHandler` objects or raises `HandlerLoadError`. Import its libraries inside that
`case`, so that other runners do not pay for them. The runner provides timeouts, measurements, output capture, leases
and retries. Set `form` if the code needs a particular type of runner: a process, threads or an event loop.

The executor does not load a remote source or start its runners. Each remote worker connects by itself, and
`Scheduler.arrived` then adds it as a runner. Workers with the same handlers share a source, so its name and version
must identify those handlers.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from quorate.executor.errors import FrameError
from quorate.executor.values.encoding.fields import from_fields, to_fields
from quorate.executor.values.task import Form

# A repeatable option of a Python source: a directory that is searched for modules before the node's own path.
PATH = "path"
VARIABLE = "variable"  # likewise repeatable: a NAME=VALUE for the environment in which the modules are imported
PRELOAD = ("preload", "")  # an option with its value
IDENTIFY_CODE = ("identify code", "")  # likewise; see `code_identity.py`
AUTHORIZATION_PREFIX = "QUORATE_HTTP_AUTHORIZATION_"  # of the variables with the credentials of HTTP services
_OWN_SECRETS = re.compile(r"QUORATE_KAFKA_.+|QUORATE_WORKERS_TOKEN")


def environment_for_sources(own: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for a process that runs a source's code, without the credentials that only Quorate needs."""
    return {name: value for name, value in own.items() if not _OWN_SECRETS.fullmatch(name)}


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
            modules before the node's own path, and each `("variable", "NAME=VALUE")` pair is set in the environment.
            With `("preload", "")`, one process imports the modules, and the workers are forked from it.
        form: The type of runner to use, or `None` to choose it for each handler by measurement. A task that must run
            alone always gets a process to itself.
    """

    name: str
    kind: Kind = Kind.PYTHON
    parts: tuple[str, ...] = field(default=(), hash=False)  # remote workers have one for each handler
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
        """Return a copy with a new version, for reloading: `1.4` becomes `1.4+1`, and then `1.4+2`.

        For internal use.
        """
        version, _, count = self.version.rpartition("+")
        again = f"{version}+{int(count) + 1}" if version and count.isdecimal() else f"{self.version}+1"
        return replace(self, version=again)

    def to_fields(self) -> list[object]:
        """Return the source as a list of plain values, which is sent to a starting worker. For internal use."""
        return to_fields(self)

    @staticmethod
    def from_fields(fields: object) -> Source:
        """Rebuild a source from plain values. For internal use.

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


PLAIN = Source(name="modules")  # the default: a Python source without modules, which runs submitted functions


def of_modules(modules: tuple[str, ...]) -> Source:
    """Create a source for Python modules that are importable on the node's path."""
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
