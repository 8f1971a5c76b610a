"""Tracks the versions of each handler source, such as a plugin or a jar, and decides which one is active.

A source with an existing name is a new version. It loads while the old version keeps running, and takes over when its
first runner is ready. It is then *on trial*: the old version is kept idle until each handler that both versions have
has succeeded once, or a minute has passed. If the first five runs of such a handler all fail, and it was not already
failing, the source is rolled back. A version that cannot be loaded never takes over.

A version is *starting* from the takeover until each type of worker that it needs has started, such as those that call a
handler's `setup`. If they cannot start, it is rolled back. A version that is added without a trial replaces the old one
as soon as it has started.

If two sources declare the same handler name, the source that was added first wins. A remote source whose workers are
all leaving or disconnected comes last.

Each runner has loaded one version of a source. This module only decides; its caller starts and stops the runners.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import PLAIN, Kind, Source

RUNS = 5  # this many consecutive failures indicate a broken handler rather than bad tasks
TRIAL_S = 60.0
SHARED_VERSION = "shared"  # marks a handler that is the same in every source, so that having it twice is no conflict


class SourceState(StrEnum):
    """The state of a source of handlers.

    Attributes:
        LOADING: A runner is loading the source.
        READY: The source's handlers receive tasks.
        ON_TRIAL: A new version receives tasks, and the previous version is kept for a rollback. The trial ends when
            each handler that both versions have has succeeded once, or after one minute.
        FAILED: The source could not be loaded. Loading is retried with backoff.
        DISABLED: The source was unloaded.
    """

    LOADING = "loading"
    READY = "ready"
    ON_TRIAL = "on trial"
    FAILED = "failed"
    DISABLED = "disabled"


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceStatistics:
    """The status of one source of handlers, as returned by `Executor.sources`.

    Attributes:
        source: The current version of the source.
        state: Its state.
        handlers: Names of the handlers whose tasks it receives.
        why: Its latest error, or the reason why a newer version was rejected. Empty if there is none.
        newest: The version that was added last. It differs from the current version while it loads, and after it was
            rejected or rolled back.
        is_loading: Whether the newest version is still being loaded, or its workers are still starting.
        start_errors: A message for each type of worker of the current version that cannot start.
        is_disconnected: Whether it is a source of remote workers, and none of them is connected.
    """

    source: Source
    state: SourceState = SourceState.LOADING
    handlers: tuple[str, ...] = ()
    why: str = ""
    newest: str = ""
    is_loading: bool = False
    start_errors: tuple[str, ...] = ()
    is_disconnected: bool = False


@dataclass(slots=True, kw_only=True)
class _SourceEntry:
    """All versions of one source name.

    `incoming` is being loaded. `previous` is kept for a rollback while `current` has `unproven` handlers,
    which have not had a successful run yet. `declared` lists the handlers of `current`, and `why` is the latest error.
    """

    current: Source
    state: SourceState = SourceState.LOADING
    declared: tuple[Handler, ...] = ()
    reported: tuple[Source, Sequence[Handler]] | None = None  # the arguments of the last `loaded` that took effect
    why: str = ""
    rejection: str = ""  # why the newest version was rejected or rolled back
    newest: str = ""  # empty until a second version is added
    incoming: Source | None = None
    is_starting: bool = False  # whether some workers of `current` have neither started nor failed to
    has_trial: bool = True  # whether `incoming` gets a trial
    previous: Source | None = None
    previous_declared: tuple[Handler, ...] = ()
    unproven: set[str] = field(default_factory=set)
    reported_duplicates: dict[str, str] = field(default_factory=dict)  # the error, by handler name
    lacks_workers: bool = False  # no remote worker takes its tasks
    trial_ends_s: float = 0.0


class SourceVersions:
    """The versions of all sources.

    Attributes:
        errors: New error messages, for the caller to log.
        obsolete: Versions that are no longer used, whose runners the caller must drain.
        proven: Handlers that have left `unproven` by succeeding, for the caller to take.
        failing: Number of consecutive failed runs, by handler.
    """

    def __init__(self, first: Source) -> None:
        self.errors: list[str] = []
        self.obsolete: list[Source] = []
        self.proven: list[str] = []
        self.failing: dict[str, int] = {}
        self._entries = {first.name: _SourceEntry(current=first)}

    # Operator commands.

    def add(self, source: Source, *, trial: bool = True) -> bool:
        """Add a source or a new version. Return `False` if this version is already current or loading."""
        entry = self._entries.get(source.name)
        if entry is None:
            self._entries[source.name] = _SourceEntry(current=source)
            return True
        if source == entry.incoming or (source == entry.current and entry.state is not SourceState.DISABLED):
            return False
        entry.newest, entry.has_trial, entry.rejection = source.version, trial, ""
        # A working version stays current while the new one loads. Any other version is replaced immediately.
        if entry.state in (SourceState.READY, SourceState.ON_TRIAL):
            self._retire(entry.incoming)
            entry.incoming = source
        else:
            if entry.state is not SourceState.DISABLED:
                self._retire(entry.current)
            entry.current, entry.state, entry.why = source, SourceState.LOADING, ""
        return True

    def disable(self, name: str) -> bool:
        """Disable a source until it is added again. Return `False` if it is unknown or already disabled."""
        entry = self._entries.get(name)
        if entry is None or entry.state is SourceState.DISABLED:
            return False
        for version in (entry.current, entry.incoming, entry.previous):
            self._retire(version)
        self._entries[name] = _SourceEntry(current=entry.current, state=SourceState.DISABLED)
        return True

    def demote(self, name: str) -> None:
        """Let other sources take over the handler names of a source whose last remote worker has left.

        The source gets the lowest precedence, or is removed if other sources provide all of its handlers.
        """
        if name not in self._entries or self.is_disabled(name):
            return
        # Precedence is the order of the dict, so removing the entry and inserting it again moves it last.
        entry = self._entries.pop(name)
        provided = {handler.name for other in self._entries.values() for handler in other.declared}
        if all(handler.name in provided for handler in entry.declared):
            self._retire(entry.current)
        else:
            self._entries[name] = entry

    def set_has_workers(self, name: str, *, has_workers: bool) -> bool:
        """Record whether any remote worker takes the tasks of a source. Return whether that has changed."""
        entry = self._entries.get(name)
        if entry is None or entry.lacks_workers != has_workers:
            return False
        entry.lacks_workers = not has_workers
        return True

    def is_disabled(self, name: str) -> bool:
        entry = self._entries.get(name)
        return entry is not None and entry.state is SourceState.DISABLED

    # Events from runners.

    def loaded(self, source: Source, declared: Sequence[Handler], now: float, *, is_starting: bool = False) -> None:
        """Record that a runner has loaded the source and declared these handlers.

        With `is_starting`, a version that was loading stays in `starting` until `started` is called.
        """
        entry = self._entries.get(source.name)
        if entry is None or source not in (entry.current, entry.incoming):
            return  # the version is obsolete
        entry.reported = source, declared
        handlers = tuple(replace(handler, source=source) for handler in declared)
        if source == entry.incoming or entry.state in (SourceState.LOADING, SourceState.FAILED):
            entry.is_starting = is_starting
        if source == entry.incoming:
            self._take_over(entry, handlers, now)
        elif entry.state is not SourceState.DISABLED:
            entry.declared = handlers
            if entry.state is not SourceState.ON_TRIAL:
                entry.state = SourceState.READY

    def has_loaded(self, source: Source, declared: Sequence[Handler]) -> bool:
        """Return whether these are the declarations in use for the source, so that `loaded` would change nothing."""
        entry = self._entries.get(source.name)
        if entry is None or entry.state not in (SourceState.READY, SourceState.ON_TRIAL):
            return False
        return source == entry.current and entry.reported == (source, declared)

    def started(self, source: Source, now: float, error: str = "") -> None:
        """Record that the workers of a starting version have started, or roll it back because of their `error`."""
        entry = self._entries[source.name]
        entry.is_starting, entry.trial_ends_s = False, now + TRIAL_S
        if entry.previous is not None and error:
            self._roll_back(entry, error)
        elif entry.previous is not None and not entry.unproven:
            self._end_trial(entry)

    def failed(self, source: Source, why: str) -> None:
        """Record that a runner failed to start. Other runners of a current version are not affected."""
        entry = self._entries.get(source.name)
        if entry is None:
            return
        if source == entry.incoming:
            self._retire(source)
            entry.incoming = None
            kept = entry.current.version
            entry.rejection = f"version {source.version} was rejected, and version {kept} stays in use: {why}"
            self._report_error(entry, entry.rejection)
        elif source == entry.current:
            if entry.state is SourceState.LOADING:
                entry.state = SourceState.FAILED
            if entry.rejection:  # it stays visible, because it is the outcome of the reload
                why = f"{entry.rejection}; version {source.version} has an error too: {why}"
            self._report_error(entry, why)

    def ran(self, source: Source, succeeded: Iterable[str], failed: Iterable[str]) -> None:
        """Record successful and failed runs by handler name, which may end a trial or cause a rollback."""
        entry = self._entries.get(source.name)
        if entry is None or source != entry.current:
            return
        for name in succeeded:
            self.failing.pop(name, None)
            if name in entry.unproven:
                entry.unproven.discard(name)
                if not any(name in other.unproven for other in self._entries.values()):
                    self.proven.append(name)
                if not (entry.unproven or entry.is_starting):
                    self._end_trial(entry)
        for name in failed:
            count = self.failing[name] = self.failing.get(name, 0) + 1
            if count >= RUNS and name in entry.unproven:
                del self.failing[name]
                self._roll_back(entry, f"the first {RUNS} runs of {name!r} all failed")
                return

    def tick(self, now: float) -> None:
        """End the trials that have lasted for `TRIAL_S`."""
        for entry in self._entries.values():
            if entry.previous is not None and now >= entry.trial_ends_s and not entry.is_starting:
                self._end_trial(entry)

    # Views.

    @property
    def needs_successes(self) -> bool:
        """Whether successful runs must be reported as well as failed ones, to end a trial or a run of failures."""
        return bool(self.failing) or any(entry.unproven for entry in self._entries.values())

    def starting(self) -> list[Source]:
        """Return the current versions whose workers are still starting."""
        return [entry.current for entry in self._entries.values() if entry.is_starting]

    def can_roll_back(self, source: Source) -> bool:
        return self._entries[source.name].previous is not None

    def unproven(self) -> frozenset[str]:
        """Return the handlers that are on trial and have not yet had a successful run."""
        return frozenset(name for entry in self._entries.values() for name in entry.unproven)

    def active_handlers(self) -> dict[str, Handler]:
        """Return the active handlers by name, each with its `source` set."""
        found: dict[str, Handler] = {}
        for entry in sorted(self._entries.values(), key=lambda each: each.lacks_workers):
            for handler in entry.declared:
                owner = found.setdefault(handler.name, handler).source
                if owner == entry.current:
                    if entry.reported_duplicates.pop(handler.name, None) == entry.why:
                        entry.why = ""
                elif handler.version == SHARED_VERSION:
                    continue
                elif handler.name not in entry.reported_duplicates and not entry.lacks_workers:
                    why = f"handler {handler.name!r} is ignored, because {owner} already has a handler with that name"
                    entry.reported_duplicates[handler.name] = why
                    self._report_error(entry, why)
        return found

    @property
    def for_functions(self) -> Source:
        """The source that runs the functions passed to `Executor.submit`: the first Python source, or an empty one."""
        entries = self._entries.values()
        usable = (entry.current for entry in entries if entry.state is not SourceState.DISABLED)
        return next((source for source in usable if source.kind is Kind.PYTHON), PLAIN)

    @property
    def is_settled(self) -> bool:
        """Whether every source has either loaded or failed to load."""
        return all(entry.state is not SourceState.LOADING for entry in self._entries.values())

    @property
    def is_any_ready(self) -> bool:
        return any(entry.state is SourceState.READY for entry in tuple(self._entries.values()))

    def statistics(self, active_handlers: Mapping[str, Handler]) -> list[SourceStatistics]:
        return [
            SourceStatistics(
                source=entry.current,
                state=entry.state,
                handlers=tuple(name for name, handler in active_handlers.items() if handler.source == entry.current),
                why=entry.why,
                newest=entry.newest or entry.current.version,
                is_loading=entry.incoming is not None or entry.state is SourceState.LOADING or entry.is_starting,
            )
            for entry in self._entries.values()
        ]

    # State changes.

    def _take_over(self, entry: _SourceEntry, handlers: tuple[Handler, ...], now: float) -> None:
        """Make the incoming version, which declares `handlers`, the current one, and start its trial."""
        assert entry.incoming is not None
        if entry.previous is None:
            entry.previous, entry.previous_declared = entry.current, entry.declared
        else:  # the current version is still on trial, so the former one remains the rollback target
            self._retire(entry.current)
        previous_names = {handler.name for handler in entry.previous_declared}
        failed_before = {name for name, count in self.failing.items() if count >= RUNS}
        entry.current, entry.incoming, entry.declared, entry.why = entry.incoming, None, handlers, ""
        if entry.has_trial:
            entry.unproven = ({handler.name for handler in handlers} & previous_names) - failed_before
        else:
            entry.unproven = set()
        entry.state, entry.trial_ends_s, entry.rejection = SourceState.ON_TRIAL, now + TRIAL_S, ""
        for name in previous_names:
            self.failing.pop(name, None)
        if not (entry.unproven or entry.is_starting):
            self._end_trial(entry)

    def _end_trial(self, entry: _SourceEntry) -> None:
        self._retire(entry.previous)
        entry.previous, entry.previous_declared, entry.state = None, (), SourceState.READY
        entry.unproven.clear()

    def _roll_back(self, entry: _SourceEntry, why: str) -> None:
        """Return to the previous version."""
        assert entry.previous is not None
        rejected = entry.current
        self._retire(rejected)
        entry.current, entry.declared, entry.state = entry.previous, entry.previous_declared, SourceState.READY
        entry.previous, entry.previous_declared, entry.is_starting = None, (), False
        entry.unproven.clear()
        entry.rejection = f"version {rejected.version} was rolled back to version {entry.current.version}: {why}"
        self._report_error(entry, entry.rejection)

    def _retire(self, source: Source | None) -> None:
        if source is not None:
            self.obsolete.append(source)

    def _report_error(self, entry: _SourceEntry, why: str) -> None:
        """Record the source's latest error, and queue it for the log unless it is a repetition."""
        if entry.why != why:
            entry.why = why
            self.errors.append(f"handlers of {entry.current.name}: {why}")
