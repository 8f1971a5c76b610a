"""The results of operator calls about the loaded handlers and their runs."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class RunnerView:
    """One runner process of a node, or of a worker that is connected to it.

    Attributes:
        pid: Its process ID.
        form: How it runs tasks: `"process"`, `"threads"` or `"loop"`.
        is_long: Whether it runs long tasks.
        slots: The number of tasks that it can run concurrently.
        running: The number of tasks that it is running.
        state: Its lifecycle state.
        rss_bytes: Its resident memory.
        worker: The name of its worker, or empty if it is the node's own.
    """

    pid: int
    form: str
    is_long: bool
    slots: int
    running: int
    state: str
    rss_bytes: int
    worker: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceView:
    """One source of handlers on a node, such as a module or a plugin.

    Attributes:
        name: The source's name.
        kind: The type of source.
        version: The version of the source.
        state: `"loading"`, `"ready"`, `"on trial"`, `"failed"`, `"disabled"`, or `"refused"` for a plugin that was not
            loaded. A new version is on trial while it can still be rolled back if its first runs fail.
        handlers: The names of the handlers that it provides.
        why: Its most recent error, or empty.
        newest: The version that was requested last. It differs from `version` while it loads, and after it was rejected
            or rolled back.
        is_loading: Whether the newest version is still being loaded, or its workers are still starting.
        start_errors: A message for each type of worker that cannot start, for example because a `setup` fails.
    """

    name: str
    kind: str
    version: str
    state: str
    handlers: tuple[str, ...] = ()
    why: str = ""
    newest: str = ""
    is_loading: bool = False
    start_errors: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class WaitingView:
    """The tasks that are waiting for a handler that no node has.

    Attributes:
        handler: The missing handler's name.
        tasks: The number of such tasks in the cluster.
    """

    handler: str
    tasks: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RenameView:
    """A handler rename, which applies while no node has a handler with the old name.

    Attributes:
        old: The name under which tasks are submitted.
        new: The handler that runs them.
        who: Who made the change.
        at_ms: When it was made, in milliseconds since the Unix epoch.
    """

    old: str
    new: str
    who: str
    at_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlersView:
    """One node's handler sources, and the cluster's missing and renamed handlers.

    Attributes:
        node: The node's name.
        sources: This node's handler sources, and those of the cluster's workers.
        waiting: The tasks in the whole cluster that are waiting for missing handlers. The counts are about a second
            old.
        is_all_waiting: Whether `waiting` is complete. It is `False` until every partition has been counted.
        renames: The renames in effect.
        dead: By handler, the number of tasks in the dead-letter queue that were neither retried nor discarded.
        is_dead_counted: Whether `dead` is known. It is `False` unless the node has read the dead-letter topic.
    """

    node: str
    sources: tuple[SourceView, ...] = ()
    waiting: tuple[WaitingView, ...] = ()
    is_all_waiting: bool = False
    renames: tuple[RenameView, ...] = ()
    dead: dict[str, int] = field(default_factory=dict)
    is_dead_counted: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ReasonView:
    """One automatic scheduling decision and the reason for it.

    Attributes:
        at_ms: When it was made, in milliseconds since the Unix epoch.
        subject: What it applies to.
        decision: What was decided.
        why: The rule that applied, with the measurements that triggered it.
        worker: The name of the worker that made it, or empty for the node.
    """

    at_ms: int
    subject: str
    decision: str
    why: str
    worker: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlerRunsView:
    """One node's counters for one handler since the node started.

    The histograms count values per bucket, not cumulatively. The upper bounds are 1, 2.5, 5, 10, 25, 50, 100, 250 and
    500 ms, then 1, 2.5, 5, 10, 30, 60, 300 and 1,800 s. The last bucket is unbounded.

    Attributes:
        handler: The handler's name.
        submitted: Tasks that this node accepted.
        started: Runs that started.
        done: Runs that succeeded.
        failed: Runs that failed.
        retried: Retries that were scheduled.
        dead: Tasks that failed permanently.
        run_counts: A histogram of run times.
        run_sum_s: The sum of the run times.
        wait_counts: A histogram of the time that tasks waited before starting.
        wait_sum_s: The sum of the wait times.
    """

    handler: str
    submitted: int
    started: int
    done: int
    failed: int
    retried: int
    dead: int
    run_counts: tuple[int, ...]
    run_sum_s: float
    wait_counts: tuple[int, ...]
    wait_sum_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PeriodView:
    """One node's counters for all handlers over a period of 20 seconds.

    Attributes:
        begin_ms: The start of the period, in milliseconds since the Unix epoch.
        started: Runs that started.
        done: Runs that succeeded.
        failed: Runs that failed.
        run_counts: A histogram of run times, with the buckets of `HandlerRunsView`.
        run_sum_s: The sum of the run times.
        wait_counts: A histogram of the time that tasks waited before starting.
        wait_sum_s: The sum of the wait times.
    """

    begin_ms: int
    started: int
    done: int
    failed: int
    run_counts: tuple[int, ...]
    run_sum_s: float
    wait_counts: tuple[int, ...]
    wait_sum_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class RunsView:
    """One node's run statistics, from `Client.runs`.

    Attributes:
        node: The node's name.
        handlers: The counters per handler since the node started.
        periods: The last hour, oldest period first. The last period is still in progress.
    """

    node: str
    handlers: tuple[HandlerRunsView, ...] = ()
    periods: tuple[PeriodView, ...] = ()
