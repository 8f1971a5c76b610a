"""The results of operator calls about lanes, labels and limits."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.values.views.handlers import ReasonView, RunnerView
from quorate.cluster.values.views.nodes import LaneView


@dataclass(frozen=True, slots=True, kw_only=True)
class BacklogView:
    """The cluster-wide backlog of one lane.

    Attributes:
        lane: The lane's name, `"delayed"`, or `"parked"` for tasks that are paused, in doubt or missing a handler.
        tasks: The number of stored tasks that have not been executed.
        seconds: The estimated seconds needed to run them, using all slots.
        paused: Whether the lane is paused.
        work_s: The estimated seconds needed with a single slot. It is above zero while there is any task.
    """

    lane: str
    tasks: int
    seconds: float
    paused: bool
    work_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningView:
    """A task that is running on the responding node.

    Attributes:
        key: The task's key.
        handler: Its handler.
        kind: Its `kind` option.
        lane: The lane in which it runs.
        running_s: How long it has been running.
        worker: The name of the worker that runs it, or empty if the node itself does.
    """

    key: int
    handler: str
    kind: str
    lane: str
    running_s: float
    worker: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class LanesView:
    """One node's lanes, runners and scheduling decisions, from `Client.lanes`.

    Attributes:
        node: The node's name.
        lanes: The load of each lane on this node.
        runners: The runner processes of the node and of its workers.
        backlog: The cluster-wide backlog per lane.
        reasons: Recent scheduling decisions, newest last, if they were requested.
        backlog_ms: When `backlog` was read from Kafka, in milliseconds since the Unix epoch, or 0 if it has not been.
        longest: The tasks that have been running longest on this node.
    """

    node: str
    lanes: tuple[LaneView, ...] = ()
    runners: tuple[RunnerView, ...] = ()
    backlog: tuple[BacklogView, ...] = ()
    reasons: tuple[ReasonView, ...] = ()
    backlog_ms: int = 0
    longest: tuple[RunningView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LabelView:
    """The measured cost of one handler and kind, from `Client.labels`.

    Attributes:
        handler: The handler's name.
        kind: The tasks' `kind` option.
        node: The node that made the measurement.
        lane: The lane chosen for these tasks.
        why: The reason for that choice.
        mean_s: The mean wall-clock run time.
        p95_s: The p95 of the wall-clock run time.
        cpu_s: The CPU time per run.
        samples: The number of measured runs.
        routes: Whether the cluster currently stores these tasks in `lane`.
    """

    handler: str
    kind: str
    node: str
    lane: str
    why: str
    mean_s: float
    p95_s: float
    cpu_s: float
    samples: int
    routes: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeView:
    """One change to a limit, pause, purge or rename.

    Attributes:
        number: The sequence number of the change, or 0 for the pause of a named limit.
        at_ms: When it was made, in milliseconds since the Unix epoch.
        who: Who made it.
        verb: `"set"`, `"clear"`, `"pause"`, `"resume"` or `"purge"`; in a history also `"rename"` or `"unrename"`.
        subject: What it applies to, such as `"handler:NAME"`, `"lane:NAME"` or `"workers"`.
        value: The new limit for `"set"`, otherwise `None`.
        until_ms: When a pause with a duration ends, in milliseconds since the Unix epoch, otherwise `None`.
    """

    number: int
    at_ms: int
    who: str
    verb: str
    subject: str
    value: int | None = None
    until_ms: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class TenantUseView:
    """One tenant's use of a named limit.

    Attributes:
        tenant: The tenant ID.
        value: The value in force for this tenant.
        used: The units that are in use.
    """

    tenant: str
    value: int
    used: int


@dataclass(frozen=True, slots=True, kw_only=True)
class NamedLimitView:
    """A named limit that handlers declare.

    Attributes:
        subject: The name for `Client.set_limit`, such as `"limit:llm-tokens"`.
        value: The value in force, which is the declared one unless an operator has set another.
        description: The limit as a text for people, such as `"100 tasks per hour for each tenant"`.
        scope: `"cluster"`, `"node"` or `"tenant"`.
        handlers: The handlers that use it.
        used: The units that are in use, or `None` for a limit of each node or tenant.
        tenants: For a limit of each tenant, the use by the tenants that were requested, highest first.
    """

    subject: str
    value: int
    description: str
    scope: str
    handlers: tuple[str, ...] = ()
    used: int | None = None
    tenants: tuple[TenantUseView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitsView:
    """The limits, pauses and purges in effect, each shown as the change that established it.

    Attributes:
        numbers: The numeric limits.
        paused: The pauses.
        purged: The purges.
        history: Recent changes, newest last.
        named: The named limits that the nodes' handlers declare.
    """

    numbers: tuple[ChangeView, ...] = ()
    paused: tuple[ChangeView, ...] = ()
    purged: tuple[ChangeView, ...] = ()
    history: tuple[ChangeView, ...] = ()
    named: tuple[NamedLimitView, ...] = ()
