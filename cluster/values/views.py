"""What operators see of a node, of the cluster and of tasks that need them: plain values, filled by the node, shown by the command line.

Keys, seconds (`_s`) and wall-clock milliseconds (`_ms`) are as in `task.py`.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field

from quorate.cluster.values.schedule import Schedule


@dataclass(frozen=True, slots=True, kw_only=True)
class LaneView:
    """One lane of one node. `room`: tasks that it would take now; `backlog_s`: seconds of work queued for all its slots together.
    `waiting`: tasks stored in the partitions that it reads and not begun; `waits_since_ms`: since when the oldest does, 0: none."""

    lane: str
    queued: int
    running: int
    slots: int
    room: int = 0
    backlog_s: float = 0.0
    mean_s: float = 0.0
    median_wait_s: float = 0.0
    waiting: int = 0
    waits_since_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerView:
    """One member as the asked node sees it. `api` is empty when not yet known."""

    name: str
    peer: str
    api: str
    connected: bool
    round_trip_ms: float | None = None


class DrainState(enum.StrEnum):
    """Of a node that operators drain. Under way: something still runs there. A `str`, as it travels in messages."""

    NONE = ""
    UNDER_WAY = "under way"
    DONE = "done"


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    """What one node says of itself and of the others."""

    name: str
    peer: str
    api: str
    pid: int
    version: str
    ready: bool
    leader: str | None  # the leader's peer address
    is_leader: bool
    term: int
    session: int | None
    executed: int
    high_water: int
    state_hash: str
    kafka: str
    worker_pids: tuple[int, ...] = ()
    handlers: tuple[str, ...] = ()
    lanes: tuple[LaneView, ...] = ()
    peers: tuple[PeerView, ...] = ()
    counters: dict[str, int] = field(default_factory=dict)
    certificate_ends: str | None = None  # ISO 8601; without TLS between nodes there is none
    drain: str = ""  # as in `DrainState`
    why_not_ready: str = ""  # a node of 0.1 does not say


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineView:
    """What a node finds around itself. `now_ms`: its wall clock. `disk_..`: of its data directory. `memory_..`: of the control group that
    is closest to its limit, or of the machine. `shared`: settings that all nodes must have alike. `kafka_trouble`, `sources`: why it cannot
    use brokers or handlers, "" and empty if it can. `topics`: those that lack something in Kafka."""

    node: str
    version: str
    python: str
    now_ms: int
    data_dir: str
    disk_free_bytes: int
    disk_bytes: int
    descriptors: int
    descriptors_max: int
    memory_bytes: int
    memory_max_bytes: int
    cores: float
    shared: dict[str, str] = field(default_factory=dict)
    certificate_ends: str | None = None  # ISO 8601
    kafka_trouble: str = ""
    topics: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView:
    """One node of the group, as the asked node sees it. `node` is its address for the other members. `without_vote`: it works, and
    no majority needs it. `drained`: operators want it to take no new work."""

    node: str
    is_leader: bool
    connected: bool
    without_vote: bool = False
    drained: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RunnerView:
    """One runner process of a node. `form`: "process", "threads", "loop"."""

    pid: int
    form: str
    is_long: bool
    slots: int
    running: int
    state: str
    rss_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceView:
    """One source of handlers on a node. `state`: "loading", "ready", "on trial", "failed", "disabled", or "refused" for a plugin that is
    not loaded. `why`: its last trouble."""

    name: str
    kind: str
    version: str
    state: str
    handlers: tuple[str, ...] = ()
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class WaitingView:
    """So many tasks of the cluster wait for a handler that no node has."""

    handler: str
    tasks: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RenameView:
    """Tasks of `old` run as `new` while no node has `old`."""

    old: str
    new: str
    who: str
    at_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlersView:
    """`sources`: of this node. `waiting`: of the whole cluster, as this node knows it, about a second old; `is_all_waiting`: False while
    there may be more, as some of what waits was not looked through yet."""

    node: str
    sources: tuple[SourceView, ...] = ()
    waiting: tuple[WaitingView, ...] = ()
    is_all_waiting: bool = False
    renames: tuple[RenameView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ReasonView:
    """Why something is as it is: `decision` on `subject`, by a rule with the numbers that it saw."""

    at_ms: int
    subject: str
    decision: str
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlerRunsView:
    """What a node did for one handler since it started: tasks that it took (`submitted`), runs that it started, tasks that died there.
    `run_counts`: how many runs took so long, by the edges of `executor/histogram.py`; `wait_counts`: how long tasks had waited when they
    began."""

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
    """Twenty seconds of a node, from `begin_ms` on; the rest as in `HandlerRunsView`, of all handlers."""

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
    """`periods`: of the last hour, oldest first; the last one is not over."""

    node: str
    handlers: tuple[HandlerRunsView, ...] = ()
    periods: tuple[PeriodView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class BacklogView:
    """One lane of the whole cluster, "delayed" or "parked" (paused, missing a handler, in doubt): tasks stored and not executed, and how
    many seconds they are for all slots together; `work_s`: for a single one, above zero as long as there is a task."""

    lane: str
    tasks: int
    seconds: float
    paused: bool
    work_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningView:
    """A task that runs on the asked node, for so long."""

    key: int
    handler: str
    kind: str
    lane: str
    running_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class LanesView:
    """What one node says of its lanes, its runners and its decisions, and of the cluster's backlog, as Kafka told it at `backlog_ms`, or 0.
    Newest reason last."""

    node: str
    lanes: tuple[LaneView, ...] = ()
    runners: tuple[RunnerView, ...] = ()
    backlog: tuple[BacklogView, ...] = ()
    reasons: tuple[ReasonView, ...] = ()
    backlog_ms: int = 0
    longest: tuple[RunningView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LabelView:
    """What `node` learnt of (handler, kind). `routes`: tasks are stored in this lane. Times in seconds of wall clock."""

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
    """One change of a limit. `verb`: "set", "clear", "pause", "resume", "purge", in a history also "rename" and "unrename"; `subject`:
    "handler:NAME", "lane:NAME", "workers" .."""

    number: int
    at_ms: int
    who: str
    verb: str
    subject: str
    value: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitsView:
    """What is in force, each with the change that made it so, and the newest changes, the last one last."""

    numbers: tuple[ChangeView, ...] = ()
    paused: tuple[ChangeView, ...] = ()
    purged: tuple[ChangeView, ...] = ()
    history: tuple[ChangeView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadFilter:
    """What all must be true of a dead task. `keys` and `places` ("PARTITION:OFFSET") name some; with both, either counts."""

    keys: tuple[int, ...] = ()
    places: tuple[str, ...] = ()
    handler: str = ""
    since_ms: int = 0  # it died then or later
    error: str = ""  # a part of the text, in any case of letters
    outcome: str = ""  # "dead" or "abandoned"


@dataclass(frozen=True, slots=True, kw_only=True)
class AttemptView:
    """One run of a task that failed."""

    attempt: int
    at_ms: int
    node: str
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadView:
    """A record of the dead topic. Key 0: it is no task that this node can read; only its place names it. `settled`: "" or what was done.
    `outcome`: "dead", or "abandoned" if it may have run and its at-most-once handler never lets it run again."""

    key: int
    place: str
    handler: str
    kind: str
    submitted_ms: int
    died_ms: int
    error: str
    retry_of: int = 0
    attempts: tuple[AttemptView, ...] = ()
    arguments: bytes | None = None
    settled: str = ""
    outcome: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadPage:
    """`looked` of `total` records were looked at; the next call begins at `cursor`, which is "" at the end."""

    tasks: tuple[DeadView, ...]
    cursor: str
    looked: int
    total: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskFilter:
    """What all must be true of a run in the history. `keys`: any of these. `state`: a `RunState`."""

    keys: tuple[int, ...] = ()
    handler: str = ""
    state: str = ""
    node: str = ""
    since_ms: int = 0  # it ended then or later,
    until_ms: int = 0  # and before then; 0: until now
    error: str = ""  # a part of the text, in any case of letters


@dataclass(frozen=True, slots=True, kw_only=True)
class RunView:
    """One run of a task that has ended, or the end of a task that never ran. `state`: "failed" when it runs again, at `again_ms`. `run_s`:
    0 if it took less than a millisecond, or nobody measured it."""

    key: int
    handler: str
    kind: str
    state: str
    attempt: int
    node: str
    submitted_ms: int
    ended_ms: int
    run_s: float = 0.0
    error: str = ""
    again_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryPage:
    """The newest run first. `looked` of `total` records of the history were looked at, back to `back_to_ms`; the next call begins at
    `cursor`, which is "" at the end. `left_out`: so many more runs succeeded in the part that was looked at, in floods, and are not told
    one by one. `is_kept` False: this cluster keeps no history."""

    runs: tuple[RunView, ...]
    cursor: str
    looked: int
    total: int
    back_to_ms: int = 0
    left_out: int = 0
    is_kept: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class WhyView:
    """One reason. `code`: for programs, as "handler-paused"; the sentence may change."""

    code: str
    sentence: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainView:
    """Where a task is and why. `state`: a `TaskState`. `handler`, `submitted_ms`: empty where they are not known. `runs`: the newest first.
    `ask`: the API of the node that has it in hand and knows more, "" if that is this one, or none."""

    key: int
    state: str
    handler: str = ""
    submitted_ms: int = 0
    whys: tuple[WhyView, ...] = ()
    runs: tuple[RunView, ...] = ()
    ask: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SettledView:
    """What became of one dead task: retried under `new_key` or discarded, or left as it is because of `error`."""

    key: int
    place: str
    new_key: int = 0
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SettledPage:
    """As `DeadPage`."""

    tasks: tuple[SettledView, ...]
    cursor: str
    looked: int
    total: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DelayedView:
    """A task that is not due yet. `after`: attempts that have failed, `error`: of the last of them."""

    key: int
    handler: str
    kind: str
    submitted_ms: int
    due_ms: int
    after: int
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DelayedPage:
    """The soonest of `count` that were found when `looked` of `total` records were looked at."""

    tasks: tuple[DelayedView, ...]
    count: int
    looked: int
    total: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DoubtView:
    """A key in doubt: the claim that stands, and why its check could not tell. What is known of the task is empty unless it was asked for
    and its record stands in the parked topic."""

    key: int
    why: str
    attempt: int
    after: int
    session: int
    node: str
    session_open: bool
    handler: str = ""
    kind: str = ""
    arguments: bytes | None = None
    submitted_ms: int = 0
    attempts: tuple[AttemptView, ...] = ()
    since_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class DoubtsPage:
    """By rising keys. `next`: the `after` of the next call, 0 at the end. `total`: all keys in doubt."""

    doubts: tuple[DoubtView, ...]
    total: int
    next: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ResolvedView:
    """`error`: why nothing was decided about this key, "" if it was."""

    key: int
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class OvertakenView:
    """A possible double effect: `session` marked `attempt` (0: a run without a claim) when `by_session` had the key by its own attempt, or
    had marked it. `outcome`: of the key now, "" if it is not executed. Nodes are "" when they are not known any more."""

    key: int
    session: int
    node: str
    attempt: int
    by_session: int
    by_node: str
    by_attempt: int
    at_ms: int
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class OvertakenPage:
    """The newest 1,000, the newest first, of `total` that there ever were."""

    overtaken: tuple[OvertakenView, ...]
    total: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleView(Schedule):
    """`coming`: the next fire times, ISO 8601 in its zone, without jitter. `fired`: how often, by time and by hand; `waiting`: how many of
    these are not stored yet. `last_key`, `last_ms`: of the newest that is, 0 if there is none. `skipped`: why fire times were skipped last,
    "misfire", "overlap" or "full" (too many wait), those from `skipped_from_ms` on and before `skipped_before_ms`. `who` changed it last.
    `error`: why the asked node cannot tell its fire times."""

    is_paused: bool
    who: str
    changed_ms: int
    coming: tuple[str, ...] = ()
    fired: int = 0
    waiting: int = 0
    last_key: int = 0
    last_ms: int = 0
    skipped: str = ""
    skipped_from_ms: int = 0
    skipped_before_ms: int = 0
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulesPage:
    """By name. `next`: from where the next page goes on, "" when this is the last."""

    schedules: tuple[ScheduleView, ...]
    next: str = ""
