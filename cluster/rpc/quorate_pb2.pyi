from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class NewTask(_message.Message):
    __slots__ = ("key", "handler", "arguments", "priority", "kind", "unique", "unique_for_s", "guarantee", "delay_s", "at_ms", "expires_s", "when_due", "unsure", "tenant", "trace", "zones", "module", "metadata", "order_key", "cost", "debounce_key", "max_delay_s", "after", "run_if", "alias", "awaits_handler", "is_key_known", "option_keywords", "body_digest", "tags", "parent")
    KEY_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_FOR_S_FIELD_NUMBER: _ClassVar[int]
    GUARANTEE_FIELD_NUMBER: _ClassVar[int]
    DELAY_S_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_S_FIELD_NUMBER: _ClassVar[int]
    WHEN_DUE_FIELD_NUMBER: _ClassVar[int]
    UNSURE_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    TRACE_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    MODULE_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    ORDER_KEY_FIELD_NUMBER: _ClassVar[int]
    COST_FIELD_NUMBER: _ClassVar[int]
    DEBOUNCE_KEY_FIELD_NUMBER: _ClassVar[int]
    MAX_DELAY_S_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    RUN_IF_FIELD_NUMBER: _ClassVar[int]
    ALIAS_FIELD_NUMBER: _ClassVar[int]
    AWAITS_HANDLER_FIELD_NUMBER: _ClassVar[int]
    IS_KEY_KNOWN_FIELD_NUMBER: _ClassVar[int]
    OPTION_KEYWORDS_FIELD_NUMBER: _ClassVar[int]
    BODY_DIGEST_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    key: int
    handler: str
    arguments: bytes
    priority: str
    kind: str
    unique: str
    unique_for_s: float
    guarantee: str
    delay_s: float
    at_ms: int
    expires_s: float
    when_due: str
    unsure: _containers.RepeatedScalarFieldContainer[str]
    tenant: str
    trace: str
    zones: bytes
    module: str
    metadata: bytes
    order_key: str
    cost: int
    debounce_key: str
    max_delay_s: float
    after: bytes
    run_if: str
    alias: str
    awaits_handler: bool
    is_key_known: bool
    option_keywords: _containers.RepeatedScalarFieldContainer[str]
    body_digest: int
    tags: _containers.RepeatedScalarFieldContainer[str]
    parent: int
    def __init__(self, key: _Optional[int] = ..., handler: _Optional[str] = ..., arguments: _Optional[bytes] = ..., priority: _Optional[str] = ..., kind: _Optional[str] = ..., unique: _Optional[str] = ..., unique_for_s: _Optional[float] = ..., guarantee: _Optional[str] = ..., delay_s: _Optional[float] = ..., at_ms: _Optional[int] = ..., expires_s: _Optional[float] = ..., when_due: _Optional[str] = ..., unsure: _Optional[_Iterable[str]] = ..., tenant: _Optional[str] = ..., trace: _Optional[str] = ..., zones: _Optional[bytes] = ..., module: _Optional[str] = ..., metadata: _Optional[bytes] = ..., order_key: _Optional[str] = ..., cost: _Optional[int] = ..., debounce_key: _Optional[str] = ..., max_delay_s: _Optional[float] = ..., after: _Optional[bytes] = ..., run_if: _Optional[str] = ..., alias: _Optional[str] = ..., awaits_handler: _Optional[bool] = ..., is_key_known: _Optional[bool] = ..., option_keywords: _Optional[_Iterable[str]] = ..., body_digest: _Optional[int] = ..., tags: _Optional[_Iterable[str]] = ..., parent: _Optional[int] = ...) -> None: ...

class SubmitRequest(_message.Message):
    __slots__ = ("tasks", "are_similar")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    ARE_SIMILAR_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[NewTask]
    are_similar: bool
    def __init__(self, tasks: _Optional[_Iterable[_Union[NewTask, _Mapping]]] = ..., are_similar: _Optional[bool] = ...) -> None: ...

class Submitted(_message.Message):
    __slots__ = ("key", "code", "error", "retry_after_s", "was_bound", "warning", "is_writing")
    KEY_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_S_FIELD_NUMBER: _ClassVar[int]
    WAS_BOUND_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    IS_WRITING_FIELD_NUMBER: _ClassVar[int]
    key: int
    code: str
    error: str
    retry_after_s: float
    was_bound: bool
    warning: str
    is_writing: bool
    def __init__(self, key: _Optional[int] = ..., code: _Optional[str] = ..., error: _Optional[str] = ..., retry_after_s: _Optional[float] = ..., was_bound: _Optional[bool] = ..., warning: _Optional[str] = ..., is_writing: _Optional[bool] = ...) -> None: ...

class SubmitResponse(_message.Message):
    __slots__ = ("tasks", "submit_port")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_PORT_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[Submitted]
    submit_port: SubmitPort
    def __init__(self, tasks: _Optional[_Iterable[_Union[Submitted, _Mapping]]] = ..., submit_port: _Optional[_Union[SubmitPort, _Mapping]] = ...) -> None: ...

class SubmitPort(_message.Message):
    __slots__ = ("port", "proof", "serves_waits")
    PORT_FIELD_NUMBER: _ClassVar[int]
    PROOF_FIELD_NUMBER: _ClassVar[int]
    SERVES_WAITS_FIELD_NUMBER: _ClassVar[int]
    port: int
    proof: bytes
    serves_waits: bool
    def __init__(self, port: _Optional[int] = ..., proof: _Optional[bytes] = ..., serves_waits: _Optional[bool] = ...) -> None: ...

class ReserveRequest(_message.Message):
    __slots__ = ("count", "is_for_single_tasks", "addresses")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    IS_FOR_SINGLE_TASKS_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    count: int
    is_for_single_tasks: bool
    addresses: int
    def __init__(self, count: _Optional[int] = ..., is_for_single_tasks: _Optional[bool] = ..., addresses: _Optional[int] = ...) -> None: ...

class ReserveResponse(_message.Message):
    __slots__ = ("first", "count", "runs", "addresses_to_skip")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_TO_SKIP_FIELD_NUMBER: _ClassVar[int]
    first: int
    count: int
    runs: _containers.RepeatedScalarFieldContainer[int]
    addresses_to_skip: int
    def __init__(self, first: _Optional[int] = ..., count: _Optional[int] = ..., runs: _Optional[_Iterable[int]] = ..., addresses_to_skip: _Optional[int] = ...) -> None: ...

class TaskDescription(_message.Message):
    __slots__ = ("handler", "tenant", "kind", "priority", "guarantee", "cost", "submitted_ms", "expires_ms", "failed_attempts", "error", "alias", "tags", "parent", "retry_of", "arguments_text")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    GUARANTEE_FIELD_NUMBER: _ClassVar[int]
    COST_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    FAILED_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ALIAS_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    RETRY_OF_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_TEXT_FIELD_NUMBER: _ClassVar[int]
    handler: str
    tenant: str
    kind: str
    priority: str
    guarantee: str
    cost: int
    submitted_ms: int
    expires_ms: int
    failed_attempts: int
    error: str
    alias: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    parent: int
    retry_of: int
    arguments_text: str
    def __init__(self, handler: _Optional[str] = ..., tenant: _Optional[str] = ..., kind: _Optional[str] = ..., priority: _Optional[str] = ..., guarantee: _Optional[str] = ..., cost: _Optional[int] = ..., submitted_ms: _Optional[int] = ..., expires_ms: _Optional[int] = ..., failed_attempts: _Optional[int] = ..., error: _Optional[str] = ..., alias: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ..., parent: _Optional[int] = ..., retry_of: _Optional[int] = ..., arguments_text: _Optional[str] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ("keys", "with_result", "with_description")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    WITH_RESULT_FIELD_NUMBER: _ClassVar[int]
    WITH_DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    with_result: bool
    with_description: bool
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., with_result: _Optional[bool] = ..., with_description: _Optional[bool] = ...) -> None: ...

class Progress(_message.Message):
    __slots__ = ("done", "total", "note")
    DONE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    done: float
    total: float
    note: str
    def __init__(self, done: _Optional[float] = ..., total: _Optional[float] = ..., note: _Optional[str] = ...) -> None: ...

class TaskStatus(_message.Message):
    __slots__ = ("key", "state", "result", "zones", "error", "node", "progress", "attempt", "session", "is_result_gone", "due_ms", "when_due", "error_classes", "traceback", "description")
    KEY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    IS_RESULT_GONE_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    WHEN_DUE_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASSES_FIELD_NUMBER: _ClassVar[int]
    TRACEBACK_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    key: int
    state: str
    result: bytes
    zones: bytes
    error: str
    node: str
    progress: Progress
    attempt: int
    session: int
    is_result_gone: bool
    due_ms: int
    when_due: str
    error_classes: _containers.RepeatedScalarFieldContainer[str]
    traceback: str
    description: TaskDescription
    def __init__(self, key: _Optional[int] = ..., state: _Optional[str] = ..., result: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., error: _Optional[str] = ..., node: _Optional[str] = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., attempt: _Optional[int] = ..., session: _Optional[int] = ..., is_result_gone: _Optional[bool] = ..., due_ms: _Optional[int] = ..., when_due: _Optional[str] = ..., error_classes: _Optional[_Iterable[str]] = ..., traceback: _Optional[str] = ..., description: _Optional[_Union[TaskDescription, _Mapping]] = ...) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("tasks",)
    TASKS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[TaskStatus]
    def __init__(self, tasks: _Optional[_Iterable[_Union[TaskStatus, _Mapping]]] = ...) -> None: ...

class WaitRequest(_message.Message):
    __slots__ = ("keys", "timeout_s", "with_result")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_S_FIELD_NUMBER: _ClassVar[int]
    WITH_RESULT_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    timeout_s: float
    with_result: bool
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., timeout_s: _Optional[float] = ..., with_result: _Optional[bool] = ...) -> None: ...

class WaitResponse(_message.Message):
    __slots__ = ("open_keys", "tasks")
    OPEN_KEYS_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    open_keys: _containers.RepeatedScalarFieldContainer[int]
    tasks: _containers.RepeatedCompositeFieldContainer[TaskStatus]
    def __init__(self, open_keys: _Optional[_Iterable[int]] = ..., tasks: _Optional[_Iterable[_Union[TaskStatus, _Mapping]]] = ...) -> None: ...

class CancelRequest(_message.Message):
    __slots__ = ("keys", "is_forced")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    IS_FORCED_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    is_forced: bool
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., is_forced: _Optional[bool] = ...) -> None: ...

class Cancellation(_message.Message):
    __slots__ = ("key", "state", "node", "attempt", "why")
    KEY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    WHY_FIELD_NUMBER: _ClassVar[int]
    key: int
    state: str
    node: str
    attempt: int
    why: str
    def __init__(self, key: _Optional[int] = ..., state: _Optional[str] = ..., node: _Optional[str] = ..., attempt: _Optional[int] = ..., why: _Optional[str] = ...) -> None: ...

class CancelResponse(_message.Message):
    __slots__ = ("tasks",)
    TASKS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[Cancellation]
    def __init__(self, tasks: _Optional[_Iterable[_Union[Cancellation, _Mapping]]] = ...) -> None: ...

class CountRequest(_message.Message):
    __slots__ = ("runs", "only_finished")
    RUNS_FIELD_NUMBER: _ClassVar[int]
    ONLY_FINISHED_FIELD_NUMBER: _ClassVar[int]
    runs: _containers.RepeatedScalarFieldContainer[int]
    only_finished: bool
    def __init__(self, runs: _Optional[_Iterable[int]] = ..., only_finished: _Optional[bool] = ...) -> None: ...

class TaskCounts(_message.Message):
    __slots__ = ("done", "dead", "cancelled", "in_doubt", "retrying", "running", "waiting", "expired")
    DONE_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    IN_DOUBT_FIELD_NUMBER: _ClassVar[int]
    RETRYING_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    done: int
    dead: int
    cancelled: int
    in_doubt: int
    retrying: int
    running: int
    waiting: int
    expired: int
    def __init__(self, done: _Optional[int] = ..., dead: _Optional[int] = ..., cancelled: _Optional[int] = ..., in_doubt: _Optional[int] = ..., retrying: _Optional[int] = ..., running: _Optional[int] = ..., waiting: _Optional[int] = ..., expired: _Optional[int] = ...) -> None: ...

class CountResponse(_message.Message):
    __slots__ = ("counts", "open_runs")
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    OPEN_RUNS_FIELD_NUMBER: _ClassVar[int]
    counts: TaskCounts
    open_runs: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, counts: _Optional[_Union[TaskCounts, _Mapping]] = ..., open_runs: _Optional[_Iterable[int]] = ...) -> None: ...

class ViewRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LaneView(_message.Message):
    __slots__ = ("lane", "queued", "running", "slots", "room", "backlog_s", "mean_s", "median_wait_s", "waiting", "waits_since_ms", "started")
    LANE_FIELD_NUMBER: _ClassVar[int]
    QUEUED_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    ROOM_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_S_FIELD_NUMBER: _ClassVar[int]
    MEAN_S_FIELD_NUMBER: _ClassVar[int]
    MEDIAN_WAIT_S_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    WAITS_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    lane: str
    queued: int
    running: int
    slots: int
    room: int
    backlog_s: float
    mean_s: float
    median_wait_s: float
    waiting: int
    waits_since_ms: int
    started: int
    def __init__(self, lane: _Optional[str] = ..., queued: _Optional[int] = ..., running: _Optional[int] = ..., slots: _Optional[int] = ..., room: _Optional[int] = ..., backlog_s: _Optional[float] = ..., mean_s: _Optional[float] = ..., median_wait_s: _Optional[float] = ..., waiting: _Optional[int] = ..., waits_since_ms: _Optional[int] = ..., started: _Optional[int] = ...) -> None: ...

class PeerView(_message.Message):
    __slots__ = ("name", "peer", "api", "connected", "round_trip_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    API_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    ROUND_TRIP_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    peer: str
    api: str
    connected: bool
    round_trip_ms: float
    def __init__(self, name: _Optional[str] = ..., peer: _Optional[str] = ..., api: _Optional[str] = ..., connected: _Optional[bool] = ..., round_trip_ms: _Optional[float] = ...) -> None: ...

class ViewResponse(_message.Message):
    __slots__ = ("name", "peer", "api", "pid", "version", "ready", "leader", "is_leader", "term", "session", "executed", "high_water", "state_hash", "kafka", "worker_pids", "handlers", "lanes", "peers", "counters", "certificate_ends", "drain", "why_not_ready", "ledger_lost_ms", "problems", "start_errors", "disconnected_handlers", "workers", "cluster_id", "lost_workers")
    class CountersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    API_FIELD_NUMBER: _ClassVar[int]
    PID_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    IS_LEADER_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    EXECUTED_FIELD_NUMBER: _ClassVar[int]
    HIGH_WATER_FIELD_NUMBER: _ClassVar[int]
    STATE_HASH_FIELD_NUMBER: _ClassVar[int]
    KAFKA_FIELD_NUMBER: _ClassVar[int]
    WORKER_PIDS_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    LANES_FIELD_NUMBER: _ClassVar[int]
    PEERS_FIELD_NUMBER: _ClassVar[int]
    COUNTERS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_ENDS_FIELD_NUMBER: _ClassVar[int]
    DRAIN_FIELD_NUMBER: _ClassVar[int]
    WHY_NOT_READY_FIELD_NUMBER: _ClassVar[int]
    LEDGER_LOST_MS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    START_ERRORS_FIELD_NUMBER: _ClassVar[int]
    DISCONNECTED_HANDLERS_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    LOST_WORKERS_FIELD_NUMBER: _ClassVar[int]
    name: str
    peer: str
    api: str
    pid: int
    version: str
    ready: bool
    leader: str
    is_leader: bool
    term: int
    session: int
    executed: int
    high_water: int
    state_hash: str
    kafka: str
    worker_pids: _containers.RepeatedScalarFieldContainer[int]
    handlers: _containers.RepeatedScalarFieldContainer[str]
    lanes: _containers.RepeatedCompositeFieldContainer[LaneView]
    peers: _containers.RepeatedCompositeFieldContainer[PeerView]
    counters: _containers.ScalarMap[str, int]
    certificate_ends: str
    drain: str
    why_not_ready: str
    ledger_lost_ms: int
    problems: _containers.RepeatedCompositeFieldContainer[ProblemView]
    start_errors: _containers.RepeatedScalarFieldContainer[str]
    disconnected_handlers: _containers.RepeatedScalarFieldContainer[str]
    workers: _containers.RepeatedCompositeFieldContainer[WorkerView]
    cluster_id: str
    lost_workers: _containers.RepeatedCompositeFieldContainer[LostWorkerView]
    def __init__(self, name: _Optional[str] = ..., peer: _Optional[str] = ..., api: _Optional[str] = ..., pid: _Optional[int] = ..., version: _Optional[str] = ..., ready: _Optional[bool] = ..., leader: _Optional[str] = ..., is_leader: _Optional[bool] = ..., term: _Optional[int] = ..., session: _Optional[int] = ..., executed: _Optional[int] = ..., high_water: _Optional[int] = ..., state_hash: _Optional[str] = ..., kafka: _Optional[str] = ..., worker_pids: _Optional[_Iterable[int]] = ..., handlers: _Optional[_Iterable[str]] = ..., lanes: _Optional[_Iterable[_Union[LaneView, _Mapping]]] = ..., peers: _Optional[_Iterable[_Union[PeerView, _Mapping]]] = ..., counters: _Optional[_Mapping[str, int]] = ..., certificate_ends: _Optional[str] = ..., drain: _Optional[str] = ..., why_not_ready: _Optional[str] = ..., ledger_lost_ms: _Optional[int] = ..., problems: _Optional[_Iterable[_Union[ProblemView, _Mapping]]] = ..., start_errors: _Optional[_Iterable[str]] = ..., disconnected_handlers: _Optional[_Iterable[str]] = ..., workers: _Optional[_Iterable[_Union[WorkerView, _Mapping]]] = ..., cluster_id: _Optional[str] = ..., lost_workers: _Optional[_Iterable[_Union[LostWorkerView, _Mapping]]] = ...) -> None: ...

class LostWorkerView(_message.Message):
    __slots__ = ("name", "session", "lost_ms", "tasks")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    LOST_MS_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    name: str
    session: int
    lost_ms: int
    tasks: int
    def __init__(self, name: _Optional[str] = ..., session: _Optional[int] = ..., lost_ms: _Optional[int] = ..., tasks: _Optional[int] = ...) -> None: ...

class ProblemView(_message.Message):
    __slots__ = ("about", "action", "reason", "sentence", "is_wrong")
    ABOUT_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    SENTENCE_FIELD_NUMBER: _ClassVar[int]
    IS_WRONG_FIELD_NUMBER: _ClassVar[int]
    about: str
    action: str
    reason: str
    sentence: str
    is_wrong: bool
    def __init__(self, about: _Optional[str] = ..., action: _Optional[str] = ..., reason: _Optional[str] = ..., sentence: _Optional[str] = ..., is_wrong: _Optional[bool] = ...) -> None: ...

class WorkersRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WorkerView(_message.Message):
    __slots__ = ("name", "session", "state", "ready", "why_not_ready", "node", "version", "source", "handler_count", "slots", "running", "done", "failed", "since_ms", "adjustments", "queues")
    class AdjustmentsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    WHY_NOT_READY_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_COUNT_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    ADJUSTMENTS_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    name: str
    session: int
    state: str
    ready: bool
    why_not_ready: str
    node: str
    version: str
    source: str
    handler_count: int
    slots: int
    running: int
    done: int
    failed: int
    since_ms: int
    adjustments: _containers.ScalarMap[str, str]
    queues: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., session: _Optional[int] = ..., state: _Optional[str] = ..., ready: _Optional[bool] = ..., why_not_ready: _Optional[str] = ..., node: _Optional[str] = ..., version: _Optional[str] = ..., source: _Optional[str] = ..., handler_count: _Optional[int] = ..., slots: _Optional[int] = ..., running: _Optional[int] = ..., done: _Optional[int] = ..., failed: _Optional[int] = ..., since_ms: _Optional[int] = ..., adjustments: _Optional[_Mapping[str, str]] = ..., queues: _Optional[_Iterable[str]] = ...) -> None: ...

class WorkersResponse(_message.Message):
    __slots__ = ("workers",)
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    workers: _containers.RepeatedCompositeFieldContainer[WorkerView]
    def __init__(self, workers: _Optional[_Iterable[_Union[WorkerView, _Mapping]]] = ...) -> None: ...

class MembersRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class MemberView(_message.Message):
    __slots__ = ("node", "is_leader", "connected", "without_vote", "drained")
    NODE_FIELD_NUMBER: _ClassVar[int]
    IS_LEADER_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_VOTE_FIELD_NUMBER: _ClassVar[int]
    DRAINED_FIELD_NUMBER: _ClassVar[int]
    node: str
    is_leader: bool
    connected: bool
    without_vote: bool
    drained: bool
    def __init__(self, node: _Optional[str] = ..., is_leader: _Optional[bool] = ..., connected: _Optional[bool] = ..., without_vote: _Optional[bool] = ..., drained: _Optional[bool] = ...) -> None: ...

class MembersResponse(_message.Message):
    __slots__ = ("members",)
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[MemberView]
    def __init__(self, members: _Optional[_Iterable[_Union[MemberView, _Mapping]]] = ...) -> None: ...

class ChangeMemberRequest(_message.Message):
    __slots__ = ("node",)
    NODE_FIELD_NUMBER: _ClassVar[int]
    node: str
    def __init__(self, node: _Optional[str] = ...) -> None: ...

class ChangeMemberResponse(_message.Message):
    __slots__ = ("group",)
    GROUP_FIELD_NUMBER: _ClassVar[int]
    group: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, group: _Optional[_Iterable[str]] = ...) -> None: ...

class SessionEndedRequest(_message.Message):
    __slots__ = ("node", "session")
    NODE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    node: str
    session: int
    def __init__(self, node: _Optional[str] = ..., session: _Optional[int] = ...) -> None: ...

class SessionEndedResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LedgerFilesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LedgerFilesResponse(_message.Message):
    __slots__ = ("node", "is_leader", "names")
    NODE_FIELD_NUMBER: _ClassVar[int]
    IS_LEADER_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    node: str
    is_leader: bool
    names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, node: _Optional[str] = ..., is_leader: _Optional[bool] = ..., names: _Optional[_Iterable[str]] = ...) -> None: ...

class LedgerChunkRequest(_message.Message):
    __slots__ = ("node", "name", "offset")
    NODE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    node: str
    name: str
    offset: int
    def __init__(self, node: _Optional[str] = ..., name: _Optional[str] = ..., offset: _Optional[int] = ...) -> None: ...

class LedgerChunkResponse(_message.Message):
    __slots__ = ("data", "is_last", "is_missing")
    DATA_FIELD_NUMBER: _ClassVar[int]
    IS_LAST_FIELD_NUMBER: _ClassVar[int]
    IS_MISSING_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    is_last: bool
    is_missing: bool
    def __init__(self, data: _Optional[bytes] = ..., is_last: _Optional[bool] = ..., is_missing: _Optional[bool] = ...) -> None: ...

class MachineRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class MachineResponse(_message.Message):
    __slots__ = ("node", "version", "python", "now_ms", "data_dir", "disk_free_bytes", "disk_bytes", "descriptors", "descriptors_max", "memory_bytes", "memory_max_bytes", "cores", "shared", "certificate_ends", "kafka_trouble", "topics", "sources", "adjustments")
    class SharedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class AdjustmentsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NODE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    PYTHON_FIELD_NUMBER: _ClassVar[int]
    NOW_MS_FIELD_NUMBER: _ClassVar[int]
    DATA_DIR_FIELD_NUMBER: _ClassVar[int]
    DISK_FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTORS_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTORS_MAX_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    MEMORY_MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    CORES_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_ENDS_FIELD_NUMBER: _ClassVar[int]
    KAFKA_TROUBLE_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    ADJUSTMENTS_FIELD_NUMBER: _ClassVar[int]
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
    shared: _containers.ScalarMap[str, str]
    certificate_ends: str
    kafka_trouble: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    sources: _containers.RepeatedScalarFieldContainer[str]
    adjustments: _containers.ScalarMap[str, str]
    def __init__(self, node: _Optional[str] = ..., version: _Optional[str] = ..., python: _Optional[str] = ..., now_ms: _Optional[int] = ..., data_dir: _Optional[str] = ..., disk_free_bytes: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., descriptors: _Optional[int] = ..., descriptors_max: _Optional[int] = ..., memory_bytes: _Optional[int] = ..., memory_max_bytes: _Optional[int] = ..., cores: _Optional[float] = ..., shared: _Optional[_Mapping[str, str]] = ..., certificate_ends: _Optional[str] = ..., kafka_trouble: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., sources: _Optional[_Iterable[str]] = ..., adjustments: _Optional[_Mapping[str, str]] = ...) -> None: ...

class LanesRequest(_message.Message):
    __slots__ = ("with_reasons",)
    WITH_REASONS_FIELD_NUMBER: _ClassVar[int]
    with_reasons: bool
    def __init__(self, with_reasons: _Optional[bool] = ...) -> None: ...

class RunnerView(_message.Message):
    __slots__ = ("pid", "form", "is_long", "slots", "running", "state", "rss_bytes", "worker")
    PID_FIELD_NUMBER: _ClassVar[int]
    FORM_FIELD_NUMBER: _ClassVar[int]
    IS_LONG_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    RSS_BYTES_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    pid: int
    form: str
    is_long: bool
    slots: int
    running: int
    state: str
    rss_bytes: int
    worker: str
    def __init__(self, pid: _Optional[int] = ..., form: _Optional[str] = ..., is_long: _Optional[bool] = ..., slots: _Optional[int] = ..., running: _Optional[int] = ..., state: _Optional[str] = ..., rss_bytes: _Optional[int] = ..., worker: _Optional[str] = ...) -> None: ...

class BacklogView(_message.Message):
    __slots__ = ("lane", "tasks", "seconds", "paused", "work_s")
    LANE_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    WORK_S_FIELD_NUMBER: _ClassVar[int]
    lane: str
    tasks: int
    seconds: float
    paused: bool
    work_s: float
    def __init__(self, lane: _Optional[str] = ..., tasks: _Optional[int] = ..., seconds: _Optional[float] = ..., paused: _Optional[bool] = ..., work_s: _Optional[float] = ...) -> None: ...

class ReasonView(_message.Message):
    __slots__ = ("at_ms", "subject", "decision", "why", "worker")
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    DECISION_FIELD_NUMBER: _ClassVar[int]
    WHY_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    at_ms: int
    subject: str
    decision: str
    why: str
    worker: str
    def __init__(self, at_ms: _Optional[int] = ..., subject: _Optional[str] = ..., decision: _Optional[str] = ..., why: _Optional[str] = ..., worker: _Optional[str] = ...) -> None: ...

class LanesResponse(_message.Message):
    __slots__ = ("node", "lanes", "runners", "backlog", "reasons", "backlog_ms", "longest")
    NODE_FIELD_NUMBER: _ClassVar[int]
    LANES_FIELD_NUMBER: _ClassVar[int]
    RUNNERS_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_MS_FIELD_NUMBER: _ClassVar[int]
    LONGEST_FIELD_NUMBER: _ClassVar[int]
    node: str
    lanes: _containers.RepeatedCompositeFieldContainer[LaneView]
    runners: _containers.RepeatedCompositeFieldContainer[RunnerView]
    backlog: _containers.RepeatedCompositeFieldContainer[BacklogView]
    reasons: _containers.RepeatedCompositeFieldContainer[ReasonView]
    backlog_ms: int
    longest: _containers.RepeatedCompositeFieldContainer[RunningView]
    def __init__(self, node: _Optional[str] = ..., lanes: _Optional[_Iterable[_Union[LaneView, _Mapping]]] = ..., runners: _Optional[_Iterable[_Union[RunnerView, _Mapping]]] = ..., backlog: _Optional[_Iterable[_Union[BacklogView, _Mapping]]] = ..., reasons: _Optional[_Iterable[_Union[ReasonView, _Mapping]]] = ..., backlog_ms: _Optional[int] = ..., longest: _Optional[_Iterable[_Union[RunningView, _Mapping]]] = ...) -> None: ...

class RunningView(_message.Message):
    __slots__ = ("key", "handler", "kind", "lane", "running_s", "worker")
    KEY_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    LANE_FIELD_NUMBER: _ClassVar[int]
    RUNNING_S_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    key: int
    handler: str
    kind: str
    lane: str
    running_s: float
    worker: str
    def __init__(self, key: _Optional[int] = ..., handler: _Optional[str] = ..., kind: _Optional[str] = ..., lane: _Optional[str] = ..., running_s: _Optional[float] = ..., worker: _Optional[str] = ...) -> None: ...

class RunsRequest(_message.Message):
    __slots__ = ("after_ms",)
    AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    after_ms: int
    def __init__(self, after_ms: _Optional[int] = ...) -> None: ...

class HandlerRunsView(_message.Message):
    __slots__ = ("handler", "submitted", "started", "done", "failed", "retried", "dead", "run_counts", "run_sum_s", "wait_counts", "wait_sum_s")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    RETRIED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    RUN_COUNTS_FIELD_NUMBER: _ClassVar[int]
    RUN_SUM_S_FIELD_NUMBER: _ClassVar[int]
    WAIT_COUNTS_FIELD_NUMBER: _ClassVar[int]
    WAIT_SUM_S_FIELD_NUMBER: _ClassVar[int]
    handler: str
    submitted: int
    started: int
    done: int
    failed: int
    retried: int
    dead: int
    run_counts: _containers.RepeatedScalarFieldContainer[int]
    run_sum_s: float
    wait_counts: _containers.RepeatedScalarFieldContainer[int]
    wait_sum_s: float
    def __init__(self, handler: _Optional[str] = ..., submitted: _Optional[int] = ..., started: _Optional[int] = ..., done: _Optional[int] = ..., failed: _Optional[int] = ..., retried: _Optional[int] = ..., dead: _Optional[int] = ..., run_counts: _Optional[_Iterable[int]] = ..., run_sum_s: _Optional[float] = ..., wait_counts: _Optional[_Iterable[int]] = ..., wait_sum_s: _Optional[float] = ...) -> None: ...

class PeriodView(_message.Message):
    __slots__ = ("begin_ms", "started", "done", "failed", "run_counts", "run_sum_s", "wait_counts", "wait_sum_s")
    BEGIN_MS_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    RUN_COUNTS_FIELD_NUMBER: _ClassVar[int]
    RUN_SUM_S_FIELD_NUMBER: _ClassVar[int]
    WAIT_COUNTS_FIELD_NUMBER: _ClassVar[int]
    WAIT_SUM_S_FIELD_NUMBER: _ClassVar[int]
    begin_ms: int
    started: int
    done: int
    failed: int
    run_counts: _containers.RepeatedScalarFieldContainer[int]
    run_sum_s: float
    wait_counts: _containers.RepeatedScalarFieldContainer[int]
    wait_sum_s: float
    def __init__(self, begin_ms: _Optional[int] = ..., started: _Optional[int] = ..., done: _Optional[int] = ..., failed: _Optional[int] = ..., run_counts: _Optional[_Iterable[int]] = ..., run_sum_s: _Optional[float] = ..., wait_counts: _Optional[_Iterable[int]] = ..., wait_sum_s: _Optional[float] = ...) -> None: ...

class RunsResponse(_message.Message):
    __slots__ = ("node", "handlers", "periods")
    NODE_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    PERIODS_FIELD_NUMBER: _ClassVar[int]
    node: str
    handlers: _containers.RepeatedCompositeFieldContainer[HandlerRunsView]
    periods: _containers.RepeatedCompositeFieldContainer[PeriodView]
    def __init__(self, node: _Optional[str] = ..., handlers: _Optional[_Iterable[_Union[HandlerRunsView, _Mapping]]] = ..., periods: _Optional[_Iterable[_Union[PeriodView, _Mapping]]] = ...) -> None: ...

class HandlersRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ReloadHandlersRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class SourceView(_message.Message):
    __slots__ = ("name", "kind", "version", "state", "handlers", "why", "newest", "is_loading", "start_errors")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    WHY_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIELD_NUMBER: _ClassVar[int]
    IS_LOADING_FIELD_NUMBER: _ClassVar[int]
    START_ERRORS_FIELD_NUMBER: _ClassVar[int]
    name: str
    kind: str
    version: str
    state: str
    handlers: _containers.RepeatedScalarFieldContainer[str]
    why: str
    newest: str
    is_loading: bool
    start_errors: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., kind: _Optional[str] = ..., version: _Optional[str] = ..., state: _Optional[str] = ..., handlers: _Optional[_Iterable[str]] = ..., why: _Optional[str] = ..., newest: _Optional[str] = ..., is_loading: _Optional[bool] = ..., start_errors: _Optional[_Iterable[str]] = ...) -> None: ...

class WaitingView(_message.Message):
    __slots__ = ("handler", "tasks")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    handler: str
    tasks: int
    def __init__(self, handler: _Optional[str] = ..., tasks: _Optional[int] = ...) -> None: ...

class RenameView(_message.Message):
    __slots__ = ("old", "new", "who", "at_ms")
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    old: str
    new: str
    who: str
    at_ms: int
    def __init__(self, old: _Optional[str] = ..., new: _Optional[str] = ..., who: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class HandlersResponse(_message.Message):
    __slots__ = ("node", "sources", "waiting", "is_all_waiting", "renames", "dead", "is_dead_counted")
    class DeadEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    NODE_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    IS_ALL_WAITING_FIELD_NUMBER: _ClassVar[int]
    RENAMES_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    IS_DEAD_COUNTED_FIELD_NUMBER: _ClassVar[int]
    node: str
    sources: _containers.RepeatedCompositeFieldContainer[SourceView]
    waiting: _containers.RepeatedCompositeFieldContainer[WaitingView]
    is_all_waiting: bool
    renames: _containers.RepeatedCompositeFieldContainer[RenameView]
    dead: _containers.ScalarMap[str, int]
    is_dead_counted: bool
    def __init__(self, node: _Optional[str] = ..., sources: _Optional[_Iterable[_Union[SourceView, _Mapping]]] = ..., waiting: _Optional[_Iterable[_Union[WaitingView, _Mapping]]] = ..., is_all_waiting: _Optional[bool] = ..., renames: _Optional[_Iterable[_Union[RenameView, _Mapping]]] = ..., dead: _Optional[_Mapping[str, int]] = ..., is_dead_counted: _Optional[bool] = ...) -> None: ...

class RenameHandlerRequest(_message.Message):
    __slots__ = ("old", "new", "who")
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    old: str
    new: str
    who: str
    def __init__(self, old: _Optional[str] = ..., new: _Optional[str] = ..., who: _Optional[str] = ...) -> None: ...

class FreeUniqueRequest(_message.Message):
    __slots__ = ("value", "who")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    value: str
    who: str
    def __init__(self, value: _Optional[str] = ..., who: _Optional[str] = ...) -> None: ...

class FreeUniqueResponse(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: int
    def __init__(self, key: _Optional[int] = ...) -> None: ...

class FindUniqueRequest(_message.Message):
    __slots__ = ("value",)
    VALUE_FIELD_NUMBER: _ClassVar[int]
    value: str
    def __init__(self, value: _Optional[str] = ...) -> None: ...

class FindUniqueResponse(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: int
    def __init__(self, key: _Optional[int] = ...) -> None: ...

class FindAliasRequest(_message.Message):
    __slots__ = ("alias",)
    ALIAS_FIELD_NUMBER: _ClassVar[int]
    alias: str
    def __init__(self, alias: _Optional[str] = ...) -> None: ...

class FindAliasResponse(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: int
    def __init__(self, key: _Optional[int] = ...) -> None: ...

class LabelsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LabelView(_message.Message):
    __slots__ = ("handler", "kind", "node", "lane", "why", "mean_s", "p95_s", "cpu_s", "samples", "routes")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    LANE_FIELD_NUMBER: _ClassVar[int]
    WHY_FIELD_NUMBER: _ClassVar[int]
    MEAN_S_FIELD_NUMBER: _ClassVar[int]
    P95_S_FIELD_NUMBER: _ClassVar[int]
    CPU_S_FIELD_NUMBER: _ClassVar[int]
    SAMPLES_FIELD_NUMBER: _ClassVar[int]
    ROUTES_FIELD_NUMBER: _ClassVar[int]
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
    def __init__(self, handler: _Optional[str] = ..., kind: _Optional[str] = ..., node: _Optional[str] = ..., lane: _Optional[str] = ..., why: _Optional[str] = ..., mean_s: _Optional[float] = ..., p95_s: _Optional[float] = ..., cpu_s: _Optional[float] = ..., samples: _Optional[int] = ..., routes: _Optional[bool] = ...) -> None: ...

class LabelsResponse(_message.Message):
    __slots__ = ("labels",)
    LABELS_FIELD_NUMBER: _ClassVar[int]
    labels: _containers.RepeatedCompositeFieldContainer[LabelView]
    def __init__(self, labels: _Optional[_Iterable[_Union[LabelView, _Mapping]]] = ...) -> None: ...

class LimitsRequest(_message.Message):
    __slots__ = ("with_tenants", "tenant")
    WITH_TENANTS_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    with_tenants: bool
    tenant: str
    def __init__(self, with_tenants: _Optional[bool] = ..., tenant: _Optional[str] = ...) -> None: ...

class ChangeView(_message.Message):
    __slots__ = ("number", "at_ms", "who", "verb", "subject", "value", "until_ms")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    VERB_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    number: int
    at_ms: int
    who: str
    verb: str
    subject: str
    value: int
    until_ms: int
    def __init__(self, number: _Optional[int] = ..., at_ms: _Optional[int] = ..., who: _Optional[str] = ..., verb: _Optional[str] = ..., subject: _Optional[str] = ..., value: _Optional[int] = ..., until_ms: _Optional[int] = ...) -> None: ...

class LimitsResponse(_message.Message):
    __slots__ = ("numbers", "paused", "purged", "history", "named")
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    PURGED_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    NAMED_FIELD_NUMBER: _ClassVar[int]
    numbers: _containers.RepeatedCompositeFieldContainer[ChangeView]
    paused: _containers.RepeatedCompositeFieldContainer[ChangeView]
    purged: _containers.RepeatedCompositeFieldContainer[ChangeView]
    history: _containers.RepeatedCompositeFieldContainer[ChangeView]
    named: _containers.RepeatedCompositeFieldContainer[NamedLimitView]
    def __init__(self, numbers: _Optional[_Iterable[_Union[ChangeView, _Mapping]]] = ..., paused: _Optional[_Iterable[_Union[ChangeView, _Mapping]]] = ..., purged: _Optional[_Iterable[_Union[ChangeView, _Mapping]]] = ..., history: _Optional[_Iterable[_Union[ChangeView, _Mapping]]] = ..., named: _Optional[_Iterable[_Union[NamedLimitView, _Mapping]]] = ...) -> None: ...

class NamedLimitView(_message.Message):
    __slots__ = ("subject", "value", "description", "handlers", "used", "scope", "tenants")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    TENANTS_FIELD_NUMBER: _ClassVar[int]
    subject: str
    value: int
    description: str
    handlers: _containers.RepeatedScalarFieldContainer[str]
    used: int
    scope: str
    tenants: _containers.RepeatedCompositeFieldContainer[TenantUseView]
    def __init__(self, subject: _Optional[str] = ..., value: _Optional[int] = ..., description: _Optional[str] = ..., handlers: _Optional[_Iterable[str]] = ..., used: _Optional[int] = ..., scope: _Optional[str] = ..., tenants: _Optional[_Iterable[_Union[TenantUseView, _Mapping]]] = ...) -> None: ...

class TenantUseView(_message.Message):
    __slots__ = ("tenant", "value", "used")
    TENANT_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    tenant: str
    value: int
    used: int
    def __init__(self, tenant: _Optional[str] = ..., value: _Optional[int] = ..., used: _Optional[int] = ...) -> None: ...

class ChangeLimitRequest(_message.Message):
    __slots__ = ("verb", "subject", "value", "who")
    VERB_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    verb: str
    subject: str
    value: int
    who: str
    def __init__(self, verb: _Optional[str] = ..., subject: _Optional[str] = ..., value: _Optional[int] = ..., who: _Optional[str] = ...) -> None: ...

class PauseLimitRequest(_message.Message):
    __slots__ = ("subject", "for_s", "who")
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    FOR_S_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    subject: str
    for_s: float
    who: str
    def __init__(self, subject: _Optional[str] = ..., for_s: _Optional[float] = ..., who: _Optional[str] = ...) -> None: ...

class OutputRequest(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: int
    def __init__(self, key: _Optional[int] = ...) -> None: ...

class OutputView(_message.Message):
    __slots__ = ("key", "node", "text")
    KEY_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    key: int
    node: str
    text: str
    def __init__(self, key: _Optional[int] = ..., node: _Optional[str] = ..., text: _Optional[str] = ...) -> None: ...

class OutputResponse(_message.Message):
    __slots__ = ("output",)
    OUTPUT_FIELD_NUMBER: _ClassVar[int]
    output: OutputView
    def __init__(self, output: _Optional[_Union[OutputView, _Mapping]] = ...) -> None: ...

class LogRequest(_message.Message):
    __slots__ = ("key", "after", "wait_s")
    KEY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    WAIT_S_FIELD_NUMBER: _ClassVar[int]
    key: int
    after: str
    wait_s: float
    def __init__(self, key: _Optional[int] = ..., after: _Optional[str] = ..., wait_s: _Optional[float] = ...) -> None: ...

class LogEntry(_message.Message):
    __slots__ = ("kind", "attempt", "run", "node", "at_ms", "cursor", "text", "progress", "encoded")
    KIND_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    ENCODED_FIELD_NUMBER: _ClassVar[int]
    kind: str
    attempt: int
    run: int
    node: str
    at_ms: int
    cursor: str
    text: str
    progress: Progress
    encoded: bytes
    def __init__(self, kind: _Optional[str] = ..., attempt: _Optional[int] = ..., run: _Optional[int] = ..., node: _Optional[str] = ..., at_ms: _Optional[int] = ..., cursor: _Optional[str] = ..., text: _Optional[str] = ..., progress: _Optional[_Union[Progress, _Mapping]] = ..., encoded: _Optional[bytes] = ...) -> None: ...

class LogResponse(_message.Message):
    __slots__ = ("entries", "cursor", "is_current", "is_complete", "note")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    IS_CURRENT_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[LogEntry]
    cursor: str
    is_current: bool
    is_complete: bool
    note: str
    def __init__(self, entries: _Optional[_Iterable[_Union[LogEntry, _Mapping]]] = ..., cursor: _Optional[str] = ..., is_current: _Optional[bool] = ..., is_complete: _Optional[bool] = ..., note: _Optional[str] = ...) -> None: ...

class DeadFilter(_message.Message):
    __slots__ = ("keys", "places", "handler", "since_ms", "error", "outcome", "tenant")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    PLACES_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    places: _containers.RepeatedScalarFieldContainer[str]
    handler: str
    since_ms: int
    error: str
    outcome: str
    tenant: str
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., places: _Optional[_Iterable[str]] = ..., handler: _Optional[str] = ..., since_ms: _Optional[int] = ..., error: _Optional[str] = ..., outcome: _Optional[str] = ..., tenant: _Optional[str] = ...) -> None: ...

class DeadRequest(_message.Message):
    __slots__ = ("filter", "cursor", "limit", "with_arguments", "newest")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    WITH_ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIELD_NUMBER: _ClassVar[int]
    filter: DeadFilter
    cursor: str
    limit: int
    with_arguments: bool
    newest: int
    def __init__(self, filter: _Optional[_Union[DeadFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., limit: _Optional[int] = ..., with_arguments: _Optional[bool] = ..., newest: _Optional[int] = ...) -> None: ...

class AttemptView(_message.Message):
    __slots__ = ("attempt", "at_ms", "node", "error")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    attempt: int
    at_ms: int
    node: str
    error: str
    def __init__(self, attempt: _Optional[int] = ..., at_ms: _Optional[int] = ..., node: _Optional[str] = ..., error: _Optional[str] = ...) -> None: ...

class DeadTask(_message.Message):
    __slots__ = ("key", "place", "handler", "kind", "submitted_ms", "died_ms", "error", "retry_of", "attempts", "arguments", "zones", "settled", "outcome", "retried_as", "description")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PLACE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    DIED_MS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    RETRY_OF_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    RETRIED_AS_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    key: int
    place: str
    handler: str
    kind: str
    submitted_ms: int
    died_ms: int
    error: str
    retry_of: int
    attempts: _containers.RepeatedCompositeFieldContainer[AttemptView]
    arguments: bytes
    zones: bytes
    settled: str
    outcome: str
    retried_as: int
    description: TaskDescription
    def __init__(self, key: _Optional[int] = ..., place: _Optional[str] = ..., handler: _Optional[str] = ..., kind: _Optional[str] = ..., submitted_ms: _Optional[int] = ..., died_ms: _Optional[int] = ..., error: _Optional[str] = ..., retry_of: _Optional[int] = ..., attempts: _Optional[_Iterable[_Union[AttemptView, _Mapping]]] = ..., arguments: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., settled: _Optional[str] = ..., outcome: _Optional[str] = ..., retried_as: _Optional[int] = ..., description: _Optional[_Union[TaskDescription, _Mapping]] = ...) -> None: ...

class DeadResponse(_message.Message):
    __slots__ = ("tasks", "cursor", "looked", "total", "omitted")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LOOKED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    OMITTED_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[DeadTask]
    cursor: str
    looked: int
    total: int
    omitted: int
    def __init__(self, tasks: _Optional[_Iterable[_Union[DeadTask, _Mapping]]] = ..., cursor: _Optional[str] = ..., looked: _Optional[int] = ..., total: _Optional[int] = ..., omitted: _Optional[int] = ...) -> None: ...

class SettleDeadRequest(_message.Message):
    __slots__ = ("verb", "filter", "cursor", "limit", "who")
    VERB_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    verb: str
    filter: DeadFilter
    cursor: str
    limit: int
    who: str
    def __init__(self, verb: _Optional[str] = ..., filter: _Optional[_Union[DeadFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., limit: _Optional[int] = ..., who: _Optional[str] = ...) -> None: ...

class SettledView(_message.Message):
    __slots__ = ("key", "place", "new_key", "error")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PLACE_FIELD_NUMBER: _ClassVar[int]
    NEW_KEY_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    key: int
    place: str
    new_key: int
    error: str
    def __init__(self, key: _Optional[int] = ..., place: _Optional[str] = ..., new_key: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...

class SettleDeadResponse(_message.Message):
    __slots__ = ("tasks", "cursor", "looked", "total")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LOOKED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[SettledView]
    cursor: str
    looked: int
    total: int
    def __init__(self, tasks: _Optional[_Iterable[_Union[SettledView, _Mapping]]] = ..., cursor: _Optional[str] = ..., looked: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...

class RetryDeadRequest(_message.Message):
    __slots__ = ("key", "new_key", "arguments", "zones", "who")
    KEY_FIELD_NUMBER: _ClassVar[int]
    NEW_KEY_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    key: int
    new_key: int
    arguments: bytes
    zones: bytes
    who: str
    def __init__(self, key: _Optional[int] = ..., new_key: _Optional[int] = ..., arguments: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., who: _Optional[str] = ...) -> None: ...

class RetryDeadResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class JobRequest(_message.Message):
    __slots__ = ("keys",)
    KEYS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, keys: _Optional[_Iterable[int]] = ...) -> None: ...

class JobResponse(_message.Message):
    __slots__ = ("keys",)
    KEYS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, keys: _Optional[_Iterable[int]] = ...) -> None: ...

class DelayedRequest(_message.Message):
    __slots__ = ("handler", "limit")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    handler: str
    limit: int
    def __init__(self, handler: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class DelayedView(_message.Message):
    __slots__ = ("key", "handler", "kind", "submitted_ms", "due_ms", "after", "error", "has_dependencies", "description")
    KEY_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    HAS_DEPENDENCIES_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    key: int
    handler: str
    kind: str
    submitted_ms: int
    due_ms: int
    after: int
    error: str
    has_dependencies: bool
    description: TaskDescription
    def __init__(self, key: _Optional[int] = ..., handler: _Optional[str] = ..., kind: _Optional[str] = ..., submitted_ms: _Optional[int] = ..., due_ms: _Optional[int] = ..., after: _Optional[int] = ..., error: _Optional[str] = ..., has_dependencies: _Optional[bool] = ..., description: _Optional[_Union[TaskDescription, _Mapping]] = ...) -> None: ...

class DelayedResponse(_message.Message):
    __slots__ = ("tasks", "count", "looked", "total")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    LOOKED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[DelayedView]
    count: int
    looked: int
    total: int
    def __init__(self, tasks: _Optional[_Iterable[_Union[DelayedView, _Mapping]]] = ..., count: _Optional[int] = ..., looked: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...

class DoubtsRequest(_message.Message):
    __slots__ = ("keys", "with_tasks", "after")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    WITH_TASKS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    with_tasks: bool
    after: int
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., with_tasks: _Optional[bool] = ..., after: _Optional[int] = ...) -> None: ...

class DoubtView(_message.Message):
    __slots__ = ("key", "why", "attempt", "after", "session", "node", "session_open", "handler", "kind", "arguments", "zones", "submitted_ms", "attempts", "since_ms", "description")
    KEY_FIELD_NUMBER: _ClassVar[int]
    WHY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    SESSION_OPEN_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    key: int
    why: str
    attempt: int
    after: int
    session: int
    node: str
    session_open: bool
    handler: str
    kind: str
    arguments: bytes
    zones: bytes
    submitted_ms: int
    attempts: _containers.RepeatedCompositeFieldContainer[AttemptView]
    since_ms: int
    description: TaskDescription
    def __init__(self, key: _Optional[int] = ..., why: _Optional[str] = ..., attempt: _Optional[int] = ..., after: _Optional[int] = ..., session: _Optional[int] = ..., node: _Optional[str] = ..., session_open: _Optional[bool] = ..., handler: _Optional[str] = ..., kind: _Optional[str] = ..., arguments: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., submitted_ms: _Optional[int] = ..., attempts: _Optional[_Iterable[_Union[AttemptView, _Mapping]]] = ..., since_ms: _Optional[int] = ..., description: _Optional[_Union[TaskDescription, _Mapping]] = ...) -> None: ...

class DoubtsResponse(_message.Message):
    __slots__ = ("doubts", "total", "next")
    DOUBTS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    doubts: _containers.RepeatedCompositeFieldContainer[DoubtView]
    total: int
    next: int
    def __init__(self, doubts: _Optional[_Iterable[_Union[DoubtView, _Mapping]]] = ..., total: _Optional[int] = ..., next: _Optional[int] = ...) -> None: ...

class ResolveDoubtsRequest(_message.Message):
    __slots__ = ("keys", "decision", "who")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    DECISION_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    decision: str
    who: str
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., decision: _Optional[str] = ..., who: _Optional[str] = ...) -> None: ...

class ResolvedView(_message.Message):
    __slots__ = ("key", "error")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    key: int
    error: str
    def __init__(self, key: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...

class ResolveDoubtsResponse(_message.Message):
    __slots__ = ("keys",)
    KEYS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedCompositeFieldContainer[ResolvedView]
    def __init__(self, keys: _Optional[_Iterable[_Union[ResolvedView, _Mapping]]] = ...) -> None: ...

class OvertakenRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class OvertakenView(_message.Message):
    __slots__ = ("key", "session", "node", "attempt", "by_session", "by_node", "by_attempt", "at_ms", "outcome")
    KEY_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    BY_SESSION_FIELD_NUMBER: _ClassVar[int]
    BY_NODE_FIELD_NUMBER: _ClassVar[int]
    BY_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    key: int
    session: int
    node: str
    attempt: int
    by_session: int
    by_node: str
    by_attempt: int
    at_ms: int
    outcome: str
    def __init__(self, key: _Optional[int] = ..., session: _Optional[int] = ..., node: _Optional[str] = ..., attempt: _Optional[int] = ..., by_session: _Optional[int] = ..., by_node: _Optional[str] = ..., by_attempt: _Optional[int] = ..., at_ms: _Optional[int] = ..., outcome: _Optional[str] = ...) -> None: ...

class OvertakenResponse(_message.Message):
    __slots__ = ("overtaken", "total")
    OVERTAKEN_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    overtaken: _containers.RepeatedCompositeFieldContainer[OvertakenView]
    total: int
    def __init__(self, overtaken: _Optional[_Iterable[_Union[OvertakenView, _Mapping]]] = ..., total: _Optional[int] = ...) -> None: ...

class TaskFilter(_message.Message):
    __slots__ = ("keys", "handler", "state", "node", "since_ms", "until_ms", "error", "tenant")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    handler: str
    state: str
    node: str
    since_ms: int
    until_ms: int
    error: str
    tenant: str
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., handler: _Optional[str] = ..., state: _Optional[str] = ..., node: _Optional[str] = ..., since_ms: _Optional[int] = ..., until_ms: _Optional[int] = ..., error: _Optional[str] = ..., tenant: _Optional[str] = ...) -> None: ...

class HistoryRequest(_message.Message):
    __slots__ = ("filter", "cursor", "limit")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    filter: TaskFilter
    cursor: str
    limit: int
    def __init__(self, filter: _Optional[_Union[TaskFilter, _Mapping]] = ..., cursor: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class RunView(_message.Message):
    __slots__ = ("key", "handler", "kind", "state", "attempt", "node", "submitted_ms", "ended_ms", "run_s", "error", "again_ms", "tenant", "arguments_text", "alias", "tags", "parent", "retry_of")
    KEY_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    RUN_S_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    AGAIN_MS_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_TEXT_FIELD_NUMBER: _ClassVar[int]
    ALIAS_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    RETRY_OF_FIELD_NUMBER: _ClassVar[int]
    key: int
    handler: str
    kind: str
    state: str
    attempt: int
    node: str
    submitted_ms: int
    ended_ms: int
    run_s: float
    error: str
    again_ms: int
    tenant: str
    arguments_text: str
    alias: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    parent: int
    retry_of: int
    def __init__(self, key: _Optional[int] = ..., handler: _Optional[str] = ..., kind: _Optional[str] = ..., state: _Optional[str] = ..., attempt: _Optional[int] = ..., node: _Optional[str] = ..., submitted_ms: _Optional[int] = ..., ended_ms: _Optional[int] = ..., run_s: _Optional[float] = ..., error: _Optional[str] = ..., again_ms: _Optional[int] = ..., tenant: _Optional[str] = ..., arguments_text: _Optional[str] = ..., alias: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ..., parent: _Optional[int] = ..., retry_of: _Optional[int] = ...) -> None: ...

class HistoryResponse(_message.Message):
    __slots__ = ("runs", "cursor", "looked", "total", "back_to_ms", "left_out", "is_kept")
    RUNS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LOOKED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    BACK_TO_MS_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    IS_KEPT_FIELD_NUMBER: _ClassVar[int]
    runs: _containers.RepeatedCompositeFieldContainer[RunView]
    cursor: str
    looked: int
    total: int
    back_to_ms: int
    left_out: int
    is_kept: bool
    def __init__(self, runs: _Optional[_Iterable[_Union[RunView, _Mapping]]] = ..., cursor: _Optional[str] = ..., looked: _Optional[int] = ..., total: _Optional[int] = ..., back_to_ms: _Optional[int] = ..., left_out: _Optional[int] = ..., is_kept: _Optional[bool] = ...) -> None: ...

class TaskQuery(_message.Message):
    __slots__ = ("words", "tags", "alias", "error", "handler", "tenant", "state", "parent", "since_ms", "until_ms")
    WORDS_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    ALIAS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    PARENT_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    words: _containers.RepeatedScalarFieldContainer[str]
    tags: _containers.RepeatedScalarFieldContainer[str]
    alias: str
    error: str
    handler: str
    tenant: str
    state: str
    parent: int
    since_ms: int
    until_ms: int
    def __init__(self, words: _Optional[_Iterable[str]] = ..., tags: _Optional[_Iterable[str]] = ..., alias: _Optional[str] = ..., error: _Optional[str] = ..., handler: _Optional[str] = ..., tenant: _Optional[str] = ..., state: _Optional[str] = ..., parent: _Optional[int] = ..., since_ms: _Optional[int] = ..., until_ms: _Optional[int] = ...) -> None: ...

class SearchRequest(_message.Message):
    __slots__ = ("query", "cursor", "limit")
    QUERY_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    query: TaskQuery
    cursor: str
    limit: int
    def __init__(self, query: _Optional[_Union[TaskQuery, _Mapping]] = ..., cursor: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class FoundTask(_message.Message):
    __slots__ = ("key", "state", "description", "due_ms", "ended_ms", "retried_as")
    KEY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    RETRIED_AS_FIELD_NUMBER: _ClassVar[int]
    key: int
    state: str
    description: TaskDescription
    due_ms: int
    ended_ms: int
    retried_as: int
    def __init__(self, key: _Optional[int] = ..., state: _Optional[str] = ..., description: _Optional[_Union[TaskDescription, _Mapping]] = ..., due_ms: _Optional[int] = ..., ended_ms: _Optional[int] = ..., retried_as: _Optional[int] = ...) -> None: ...

class SearchResponse(_message.Message):
    __slots__ = ("tasks", "cursor", "back_to_ms", "left_out", "is_kept")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    BACK_TO_MS_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    IS_KEPT_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[FoundTask]
    cursor: str
    back_to_ms: int
    left_out: int
    is_kept: bool
    def __init__(self, tasks: _Optional[_Iterable[_Union[FoundTask, _Mapping]]] = ..., cursor: _Optional[str] = ..., back_to_ms: _Optional[int] = ..., left_out: _Optional[int] = ..., is_kept: _Optional[bool] = ...) -> None: ...

class ExplainRequest(_message.Message):
    __slots__ = ("key", "utc_offset_s", "with_dependents")
    KEY_FIELD_NUMBER: _ClassVar[int]
    UTC_OFFSET_S_FIELD_NUMBER: _ClassVar[int]
    WITH_DEPENDENTS_FIELD_NUMBER: _ClassVar[int]
    key: int
    utc_offset_s: int
    with_dependents: bool
    def __init__(self, key: _Optional[int] = ..., utc_offset_s: _Optional[int] = ..., with_dependents: _Optional[bool] = ...) -> None: ...

class WhyView(_message.Message):
    __slots__ = ("code", "sentence")
    CODE_FIELD_NUMBER: _ClassVar[int]
    SENTENCE_FIELD_NUMBER: _ClassVar[int]
    code: str
    sentence: str
    def __init__(self, code: _Optional[str] = ..., sentence: _Optional[str] = ...) -> None: ...

class DependenciesView(_message.Message):
    __slots__ = ("counts", "dead")
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    counts: TaskCounts
    dead: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, counts: _Optional[_Union[TaskCounts, _Mapping]] = ..., dead: _Optional[_Iterable[int]] = ...) -> None: ...

class DependentsView(_message.Message):
    __slots__ = ("keys", "count", "is_complete")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    count: int
    is_complete: bool
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., count: _Optional[int] = ..., is_complete: _Optional[bool] = ...) -> None: ...

class ExplainResponse(_message.Message):
    __slots__ = ("key", "state", "handler", "submitted_ms", "whys", "runs", "ask", "error", "traceback", "arguments", "zones", "description", "dependencies", "dependents", "retried_as")
    KEY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    WHYS_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    ASK_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    TRACEBACK_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    DEPENDENCIES_FIELD_NUMBER: _ClassVar[int]
    DEPENDENTS_FIELD_NUMBER: _ClassVar[int]
    RETRIED_AS_FIELD_NUMBER: _ClassVar[int]
    key: int
    state: str
    handler: str
    submitted_ms: int
    whys: _containers.RepeatedCompositeFieldContainer[WhyView]
    runs: _containers.RepeatedCompositeFieldContainer[RunView]
    ask: str
    error: str
    traceback: str
    arguments: bytes
    zones: bytes
    description: TaskDescription
    dependencies: DependenciesView
    dependents: DependentsView
    retried_as: int
    def __init__(self, key: _Optional[int] = ..., state: _Optional[str] = ..., handler: _Optional[str] = ..., submitted_ms: _Optional[int] = ..., whys: _Optional[_Iterable[_Union[WhyView, _Mapping]]] = ..., runs: _Optional[_Iterable[_Union[RunView, _Mapping]]] = ..., ask: _Optional[str] = ..., error: _Optional[str] = ..., traceback: _Optional[str] = ..., arguments: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., description: _Optional[_Union[TaskDescription, _Mapping]] = ..., dependencies: _Optional[_Union[DependenciesView, _Mapping]] = ..., dependents: _Optional[_Union[DependentsView, _Mapping]] = ..., retried_as: _Optional[int] = ...) -> None: ...

class Schedule(_message.Message):
    __slots__ = ("name", "handler", "arguments", "zones", "cron", "every_ms", "at_ms", "zone", "kind", "priority", "guarantee", "misfire", "overlap", "jitter_ms", "time_argument", "expires_ms", "tenant", "tags")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    CRON_FIELD_NUMBER: _ClassVar[int]
    EVERY_MS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    GUARANTEE_FIELD_NUMBER: _ClassVar[int]
    MISFIRE_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_FIELD_NUMBER: _ClassVar[int]
    JITTER_MS_FIELD_NUMBER: _ClassVar[int]
    TIME_ARGUMENT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    name: str
    handler: str
    arguments: bytes
    zones: bytes
    cron: str
    every_ms: int
    at_ms: int
    zone: str
    kind: str
    priority: str
    guarantee: str
    misfire: str
    overlap: str
    jitter_ms: int
    time_argument: str
    expires_ms: int
    tenant: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., handler: _Optional[str] = ..., arguments: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., cron: _Optional[str] = ..., every_ms: _Optional[int] = ..., at_ms: _Optional[int] = ..., zone: _Optional[str] = ..., kind: _Optional[str] = ..., priority: _Optional[str] = ..., guarantee: _Optional[str] = ..., misfire: _Optional[str] = ..., overlap: _Optional[str] = ..., jitter_ms: _Optional[int] = ..., time_argument: _Optional[str] = ..., expires_ms: _Optional[int] = ..., tenant: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ...) -> None: ...

class AddScheduleRequest(_message.Message):
    __slots__ = ("schedule", "is_replacing", "who")
    SCHEDULE_FIELD_NUMBER: _ClassVar[int]
    IS_REPLACING_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    schedule: Schedule
    is_replacing: bool
    who: str
    def __init__(self, schedule: _Optional[_Union[Schedule, _Mapping]] = ..., is_replacing: _Optional[bool] = ..., who: _Optional[str] = ...) -> None: ...

class AddScheduleResponse(_message.Message):
    __slots__ = ("is_new",)
    IS_NEW_FIELD_NUMBER: _ClassVar[int]
    is_new: bool
    def __init__(self, is_new: _Optional[bool] = ...) -> None: ...

class ChangeScheduleRequest(_message.Message):
    __slots__ = ("verb", "name", "who", "key")
    VERB_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    verb: str
    name: str
    who: str
    key: int
    def __init__(self, verb: _Optional[str] = ..., name: _Optional[str] = ..., who: _Optional[str] = ..., key: _Optional[int] = ...) -> None: ...

class ChangeScheduleResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SchedulesRequest(_message.Message):
    __slots__ = ("names", "after", "coming")
    NAMES_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    COMING_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    after: str
    coming: int
    def __init__(self, names: _Optional[_Iterable[str]] = ..., after: _Optional[str] = ..., coming: _Optional[int] = ...) -> None: ...

class ScheduleView(_message.Message):
    __slots__ = ("name", "handler", "arguments", "zones", "cron", "every_ms", "at_ms", "zone", "kind", "priority", "guarantee", "misfire", "overlap", "jitter_ms", "time_argument", "is_paused", "who", "changed_ms", "coming", "fired", "waiting", "last_key", "last_ms", "skipped", "skipped_from_ms", "skipped_before_ms", "error", "expires_ms", "tenant", "tags", "arguments_text")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    CRON_FIELD_NUMBER: _ClassVar[int]
    EVERY_MS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    GUARANTEE_FIELD_NUMBER: _ClassVar[int]
    MISFIRE_FIELD_NUMBER: _ClassVar[int]
    OVERLAP_FIELD_NUMBER: _ClassVar[int]
    JITTER_MS_FIELD_NUMBER: _ClassVar[int]
    TIME_ARGUMENT_FIELD_NUMBER: _ClassVar[int]
    IS_PAUSED_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    CHANGED_MS_FIELD_NUMBER: _ClassVar[int]
    COMING_FIELD_NUMBER: _ClassVar[int]
    FIRED_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    LAST_KEY_FIELD_NUMBER: _ClassVar[int]
    LAST_MS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FROM_MS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_BEFORE_MS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_TEXT_FIELD_NUMBER: _ClassVar[int]
    name: str
    handler: str
    arguments: bytes
    zones: bytes
    cron: str
    every_ms: int
    at_ms: int
    zone: str
    kind: str
    priority: str
    guarantee: str
    misfire: str
    overlap: str
    jitter_ms: int
    time_argument: str
    is_paused: bool
    who: str
    changed_ms: int
    coming: _containers.RepeatedScalarFieldContainer[str]
    fired: int
    waiting: int
    last_key: int
    last_ms: int
    skipped: str
    skipped_from_ms: int
    skipped_before_ms: int
    error: str
    expires_ms: int
    tenant: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    arguments_text: str
    def __init__(self, name: _Optional[str] = ..., handler: _Optional[str] = ..., arguments: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., cron: _Optional[str] = ..., every_ms: _Optional[int] = ..., at_ms: _Optional[int] = ..., zone: _Optional[str] = ..., kind: _Optional[str] = ..., priority: _Optional[str] = ..., guarantee: _Optional[str] = ..., misfire: _Optional[str] = ..., overlap: _Optional[str] = ..., jitter_ms: _Optional[int] = ..., time_argument: _Optional[str] = ..., is_paused: _Optional[bool] = ..., who: _Optional[str] = ..., changed_ms: _Optional[int] = ..., coming: _Optional[_Iterable[str]] = ..., fired: _Optional[int] = ..., waiting: _Optional[int] = ..., last_key: _Optional[int] = ..., last_ms: _Optional[int] = ..., skipped: _Optional[str] = ..., skipped_from_ms: _Optional[int] = ..., skipped_before_ms: _Optional[int] = ..., error: _Optional[str] = ..., expires_ms: _Optional[int] = ..., tenant: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ..., arguments_text: _Optional[str] = ...) -> None: ...

class SchedulesResponse(_message.Message):
    __slots__ = ("schedules", "next")
    SCHEDULES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    schedules: _containers.RepeatedCompositeFieldContainer[ScheduleView]
    next: str
    def __init__(self, schedules: _Optional[_Iterable[_Union[ScheduleView, _Mapping]]] = ..., next: _Optional[str] = ...) -> None: ...

class QueuesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class QueueView(_message.Message):
    __slots__ = ("handler", "waiting", "running", "in_doubt", "since_ms", "reason", "detail", "work_s", "limit")
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    IN_DOUBT_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    WORK_S_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    handler: str
    waiting: int
    running: int
    in_doubt: int
    since_ms: int
    reason: str
    detail: str
    work_s: float
    limit: str
    def __init__(self, handler: _Optional[str] = ..., waiting: _Optional[int] = ..., running: _Optional[int] = ..., in_doubt: _Optional[int] = ..., since_ms: _Optional[int] = ..., reason: _Optional[str] = ..., detail: _Optional[str] = ..., work_s: _Optional[float] = ..., limit: _Optional[str] = ...) -> None: ...

class QueuesResponse(_message.Message):
    __slots__ = ("queues", "is_complete", "counted_ms")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    COUNTED_MS_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[QueueView]
    is_complete: bool
    counted_ms: int
    def __init__(self, queues: _Optional[_Iterable[_Union[QueueView, _Mapping]]] = ..., is_complete: _Optional[bool] = ..., counted_ms: _Optional[int] = ...) -> None: ...

class UnfinishedRequest(_message.Message):
    __slots__ = ("state", "handler", "tenant", "with_arguments", "cursor", "limit")
    STATE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    WITH_ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    state: str
    handler: str
    tenant: str
    with_arguments: bool
    cursor: str
    limit: int
    def __init__(self, state: _Optional[str] = ..., handler: _Optional[str] = ..., tenant: _Optional[str] = ..., with_arguments: _Optional[bool] = ..., cursor: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class UnfinishedView(_message.Message):
    __slots__ = ("key", "state", "handler", "kind", "priority", "submitted_ms", "due_ms", "started_ms", "node", "failed_attempts", "error", "arguments", "zones", "metadata", "description")
    KEY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    FAILED_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    key: int
    state: str
    handler: str
    kind: str
    priority: str
    submitted_ms: int
    due_ms: int
    started_ms: int
    node: str
    failed_attempts: int
    error: str
    arguments: bytes
    zones: bytes
    metadata: bytes
    description: TaskDescription
    def __init__(self, key: _Optional[int] = ..., state: _Optional[str] = ..., handler: _Optional[str] = ..., kind: _Optional[str] = ..., priority: _Optional[str] = ..., submitted_ms: _Optional[int] = ..., due_ms: _Optional[int] = ..., started_ms: _Optional[int] = ..., node: _Optional[str] = ..., failed_attempts: _Optional[int] = ..., error: _Optional[str] = ..., arguments: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., metadata: _Optional[bytes] = ..., description: _Optional[_Union[TaskDescription, _Mapping]] = ...) -> None: ...

class UnfinishedResponse(_message.Message):
    __slots__ = ("tasks", "cursor", "is_complete")
    TASKS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    IS_COMPLETE_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[UnfinishedView]
    cursor: str
    is_complete: bool
    def __init__(self, tasks: _Optional[_Iterable[_Union[UnfinishedView, _Mapping]]] = ..., cursor: _Optional[str] = ..., is_complete: _Optional[bool] = ...) -> None: ...

class RunNowRequest(_message.Message):
    __slots__ = ("keys", "who")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    WHO_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[int]
    who: str
    def __init__(self, keys: _Optional[_Iterable[int]] = ..., who: _Optional[str] = ...) -> None: ...

class RunNowView(_message.Message):
    __slots__ = ("key", "error")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    key: int
    error: str
    def __init__(self, key: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...

class RunNowResponse(_message.Message):
    __slots__ = ("tasks",)
    TASKS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[RunNowView]
    def __init__(self, tasks: _Optional[_Iterable[_Union[RunNowView, _Mapping]]] = ...) -> None: ...
