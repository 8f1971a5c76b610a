from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class WorkerCountRequest(_message.Message):
    __slots__ = ("handlers",)
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    handlers: _containers.RepeatedCompositeFieldContainer[HandlerTerms]
    def __init__(self, handlers: _Optional[_Iterable[_Union[HandlerTerms, _Mapping]]] = ...) -> None: ...

class WorkerCount(_message.Message):
    __slots__ = ("workers", "is_drained")
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    IS_DRAINED_FIELD_NUMBER: _ClassVar[int]
    workers: int
    is_drained: bool
    def __init__(self, workers: _Optional[int] = ..., is_drained: _Optional[bool] = ...) -> None: ...

class FromWorker(_message.Message):
    __slots__ = ("hello", "ended", "beat", "progress", "leaving", "cost")
    HELLO_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    BEAT_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    LEAVING_FIELD_NUMBER: _ClassVar[int]
    COST_FIELD_NUMBER: _ClassVar[int]
    hello: WorkerHello
    ended: TasksEnded
    beat: WorkerBeat
    progress: TaskProgress
    leaving: Leaving
    cost: TaskCost
    def __init__(self, hello: _Optional[_Union[WorkerHello, _Mapping]] = ..., ended: _Optional[_Union[TasksEnded, _Mapping]] = ..., beat: _Optional[_Union[WorkerBeat, _Mapping]] = ..., progress: _Optional[_Union[TaskProgress, _Mapping]] = ..., leaving: _Optional[_Union[Leaving, _Mapping]] = ..., cost: _Optional[_Union[TaskCost, _Mapping]] = ...) -> None: ...

class ToWorker(_message.Message):
    __slots__ = ("heard", "welcome", "run", "cancel", "recall", "beat", "drain")
    HEARD_FIELD_NUMBER: _ClassVar[int]
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    RECALL_FIELD_NUMBER: _ClassVar[int]
    BEAT_FIELD_NUMBER: _ClassVar[int]
    DRAIN_FIELD_NUMBER: _ClassVar[int]
    heard: int
    welcome: WorkerWelcome
    run: RunTasks
    cancel: TaskNumbers
    recall: TaskNumbers
    beat: NodeBeat
    drain: Drain
    def __init__(self, heard: _Optional[int] = ..., welcome: _Optional[_Union[WorkerWelcome, _Mapping]] = ..., run: _Optional[_Union[RunTasks, _Mapping]] = ..., cancel: _Optional[_Union[TaskNumbers, _Mapping]] = ..., recall: _Optional[_Union[TaskNumbers, _Mapping]] = ..., beat: _Optional[_Union[NodeBeat, _Mapping]] = ..., drain: _Optional[_Union[Drain, _Mapping]] = ...) -> None: ...

class WorkerHello(_message.Message):
    __slots__ = ("protocol", "name", "slots", "handlers", "session", "numbers")
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    HANDLERS_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    protocol: int
    name: str
    slots: int
    handlers: _containers.RepeatedCompositeFieldContainer[HandlerTerms]
    session: str
    numbers: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, protocol: _Optional[int] = ..., name: _Optional[str] = ..., slots: _Optional[int] = ..., handlers: _Optional[_Iterable[_Union[HandlerTerms, _Mapping]]] = ..., session: _Optional[str] = ..., numbers: _Optional[_Iterable[int]] = ...) -> None: ...

class WorkerWelcome(_message.Message):
    __slots__ = ("protocol", "session", "is_resumed", "silence_s", "return_s")
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    IS_RESUMED_FIELD_NUMBER: _ClassVar[int]
    SILENCE_S_FIELD_NUMBER: _ClassVar[int]
    RETURN_S_FIELD_NUMBER: _ClassVar[int]
    protocol: int
    session: str
    is_resumed: bool
    silence_s: float
    return_s: float
    def __init__(self, protocol: _Optional[int] = ..., session: _Optional[str] = ..., is_resumed: _Optional[bool] = ..., silence_s: _Optional[float] = ..., return_s: _Optional[float] = ...) -> None: ...

class HandlerTerms(_message.Message):
    __slots__ = ("name", "version", "lane", "guarantee", "timeout_s", "max_running", "check", "retry", "parameters", "finishes_when_cancelled", "module", "max_rate", "limits", "on_dead", "returns_none")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    LANE_FIELD_NUMBER: _ClassVar[int]
    GUARANTEE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_S_FIELD_NUMBER: _ClassVar[int]
    MAX_RUNNING_FIELD_NUMBER: _ClassVar[int]
    CHECK_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    FINISHES_WHEN_CANCELLED_FIELD_NUMBER: _ClassVar[int]
    MODULE_FIELD_NUMBER: _ClassVar[int]
    MAX_RATE_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    ON_DEAD_FIELD_NUMBER: _ClassVar[int]
    RETURNS_NONE_FIELD_NUMBER: _ClassVar[int]
    name: str
    version: str
    lane: str
    guarantee: str
    timeout_s: float
    max_running: int
    check: CheckOfHandler
    retry: RetryTerms
    parameters: str
    finishes_when_cancelled: bool
    module: str
    max_rate: float
    limits: _containers.RepeatedCompositeFieldContainer[LimitTerms]
    on_dead: str
    returns_none: bool
    def __init__(self, name: _Optional[str] = ..., version: _Optional[str] = ..., lane: _Optional[str] = ..., guarantee: _Optional[str] = ..., timeout_s: _Optional[float] = ..., max_running: _Optional[int] = ..., check: _Optional[_Union[CheckOfHandler, _Mapping]] = ..., retry: _Optional[_Union[RetryTerms, _Mapping]] = ..., parameters: _Optional[str] = ..., finishes_when_cancelled: _Optional[bool] = ..., module: _Optional[str] = ..., max_rate: _Optional[float] = ..., limits: _Optional[_Iterable[_Union[LimitTerms, _Mapping]]] = ..., on_dead: _Optional[str] = ..., returns_none: _Optional[bool] = ...) -> None: ...

class LimitTerms(_message.Message):
    __slots__ = ("name", "concurrency", "rate", "per", "scope", "weighted")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_FIELD_NUMBER: _ClassVar[int]
    RATE_FIELD_NUMBER: _ClassVar[int]
    PER_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    WEIGHTED_FIELD_NUMBER: _ClassVar[int]
    name: str
    concurrency: int
    rate: int
    per: str
    scope: str
    weighted: bool
    def __init__(self, name: _Optional[str] = ..., concurrency: _Optional[int] = ..., rate: _Optional[int] = ..., per: _Optional[str] = ..., scope: _Optional[str] = ..., weighted: _Optional[bool] = ...) -> None: ...

class CheckOfHandler(_message.Message):
    __slots__ = ("when", "is_fencing", "settle_s", "timeout_s")
    WHEN_FIELD_NUMBER: _ClassVar[int]
    IS_FENCING_FIELD_NUMBER: _ClassVar[int]
    SETTLE_S_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_S_FIELD_NUMBER: _ClassVar[int]
    when: str
    is_fencing: bool
    settle_s: float
    timeout_s: float
    def __init__(self, when: _Optional[str] = ..., is_fencing: _Optional[bool] = ..., settle_s: _Optional[float] = ..., timeout_s: _Optional[float] = ...) -> None: ...

class RetryTerms(_message.Message):
    __slots__ = ("max_attempts", "base_s", "cap_s", "rules")
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    BASE_S_FIELD_NUMBER: _ClassVar[int]
    CAP_S_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    max_attempts: int
    base_s: float
    cap_s: float
    rules: _containers.RepeatedCompositeFieldContainer[RetryRule]
    def __init__(self, max_attempts: _Optional[int] = ..., base_s: _Optional[float] = ..., cap_s: _Optional[float] = ..., rules: _Optional[_Iterable[_Union[RetryRule, _Mapping]]] = ...) -> None: ...

class RetryRule(_message.Message):
    __slots__ = ("error", "max_attempts", "base_s", "cap_s")
    ERROR_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    BASE_S_FIELD_NUMBER: _ClassVar[int]
    CAP_S_FIELD_NUMBER: _ClassVar[int]
    error: str
    max_attempts: int
    base_s: float
    cap_s: float
    def __init__(self, error: _Optional[str] = ..., max_attempts: _Optional[int] = ..., base_s: _Optional[float] = ..., cap_s: _Optional[float] = ...) -> None: ...

class RunTasks(_message.Message):
    __slots__ = ("tasks",)
    TASKS_FIELD_NUMBER: _ClassVar[int]
    tasks: _containers.RepeatedCompositeFieldContainer[TaskRun]
    def __init__(self, tasks: _Optional[_Iterable[_Union[TaskRun, _Mapping]]] = ...) -> None: ...

class TaskRun(_message.Message):
    __slots__ = ("number", "key", "attempt", "handler", "kind", "arguments", "time_left_s", "lease", "is_question", "expires_in_s", "trace", "answered", "zones", "metadata", "setbacks", "tenant", "level", "failures", "after")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    HANDLER_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    TIME_LEFT_S_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    IS_QUESTION_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_S_FIELD_NUMBER: _ClassVar[int]
    TRACE_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    SETBACKS_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    number: int
    key: int
    attempt: int
    handler: str
    kind: str
    arguments: bytes
    time_left_s: float
    lease: int
    is_question: bool
    expires_in_s: float
    trace: str
    answered: int
    zones: bytes
    metadata: bytes
    setbacks: int
    tenant: str
    level: int
    failures: int
    after: bytes
    def __init__(self, number: _Optional[int] = ..., key: _Optional[int] = ..., attempt: _Optional[int] = ..., handler: _Optional[str] = ..., kind: _Optional[str] = ..., arguments: _Optional[bytes] = ..., time_left_s: _Optional[float] = ..., lease: _Optional[int] = ..., is_question: _Optional[bool] = ..., expires_in_s: _Optional[float] = ..., trace: _Optional[str] = ..., answered: _Optional[int] = ..., zones: _Optional[bytes] = ..., metadata: _Optional[bytes] = ..., setbacks: _Optional[int] = ..., tenant: _Optional[str] = ..., level: _Optional[int] = ..., failures: _Optional[int] = ..., after: _Optional[bytes] = ...) -> None: ...

class TaskNumbers(_message.Message):
    __slots__ = ("numbers", "is_shutdown")
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    IS_SHUTDOWN_FIELD_NUMBER: _ClassVar[int]
    numbers: _containers.RepeatedScalarFieldContainer[int]
    is_shutdown: bool
    def __init__(self, numbers: _Optional[_Iterable[int]] = ..., is_shutdown: _Optional[bool] = ...) -> None: ...

class TasksEnded(_message.Message):
    __slots__ = ("serial", "tasks")
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    serial: int
    tasks: _containers.RepeatedCompositeFieldContainer[TaskEnd]
    def __init__(self, serial: _Optional[int] = ..., tasks: _Optional[_Iterable[_Union[TaskEnd, _Mapping]]] = ...) -> None: ...

class TaskEnd(_message.Message):
    __slots__ = ("number", "status", "result", "error", "traceback", "wall_s", "cpu_s", "output", "error_classes", "retry_after_s", "is_final", "answer", "why", "next_arguments", "zones", "next_after")
    class Status(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        DONE: _ClassVar[TaskEnd.Status]
        FAILED: _ClassVar[TaskEnd.Status]
        TIMED_OUT: _ClassVar[TaskEnd.Status]
        CANCELLED: _ClassVar[TaskEnd.Status]
        RETURNED: _ClassVar[TaskEnd.Status]
        DIED: _ClassVar[TaskEnd.Status]
        LOST: _ClassVar[TaskEnd.Status]
        EXPIRED: _ClassVar[TaskEnd.Status]
    DONE: TaskEnd.Status
    FAILED: TaskEnd.Status
    TIMED_OUT: TaskEnd.Status
    CANCELLED: TaskEnd.Status
    RETURNED: TaskEnd.Status
    DIED: TaskEnd.Status
    LOST: TaskEnd.Status
    EXPIRED: TaskEnd.Status
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    TRACEBACK_FIELD_NUMBER: _ClassVar[int]
    WALL_S_FIELD_NUMBER: _ClassVar[int]
    CPU_S_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FIELD_NUMBER: _ClassVar[int]
    ERROR_CLASSES_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_S_FIELD_NUMBER: _ClassVar[int]
    IS_FINAL_FIELD_NUMBER: _ClassVar[int]
    ANSWER_FIELD_NUMBER: _ClassVar[int]
    WHY_FIELD_NUMBER: _ClassVar[int]
    NEXT_ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    ZONES_FIELD_NUMBER: _ClassVar[int]
    NEXT_AFTER_FIELD_NUMBER: _ClassVar[int]
    number: int
    status: TaskEnd.Status
    result: bytes
    error: str
    traceback: str
    wall_s: float
    cpu_s: float
    output: str
    error_classes: _containers.RepeatedScalarFieldContainer[str]
    retry_after_s: float
    is_final: bool
    answer: str
    why: str
    next_arguments: bytes
    zones: bytes
    next_after: bytes
    def __init__(self, number: _Optional[int] = ..., status: _Optional[_Union[TaskEnd.Status, str]] = ..., result: _Optional[bytes] = ..., error: _Optional[str] = ..., traceback: _Optional[str] = ..., wall_s: _Optional[float] = ..., cpu_s: _Optional[float] = ..., output: _Optional[str] = ..., error_classes: _Optional[_Iterable[str]] = ..., retry_after_s: _Optional[float] = ..., is_final: _Optional[bool] = ..., answer: _Optional[str] = ..., why: _Optional[str] = ..., next_arguments: _Optional[bytes] = ..., zones: _Optional[bytes] = ..., next_after: _Optional[bytes] = ...) -> None: ...

class TaskProgress(_message.Message):
    __slots__ = ("number", "done", "total", "note")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    number: int
    done: float
    total: float
    note: str
    def __init__(self, number: _Optional[int] = ..., done: _Optional[float] = ..., total: _Optional[float] = ..., note: _Optional[str] = ...) -> None: ...

class TaskCost(_message.Message):
    __slots__ = ("number", "cost")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    COST_FIELD_NUMBER: _ClassVar[int]
    number: int
    cost: int
    def __init__(self, number: _Optional[int] = ..., cost: _Optional[int] = ...) -> None: ...

class Leaving(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WorkerBeat(_message.Message):
    __slots__ = ("number",)
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    number: int
    def __init__(self, number: _Optional[int] = ...) -> None: ...

class NodeBeat(_message.Message):
    __slots__ = ("number", "lease", "lease_left_s")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    LEASE_LEFT_S_FIELD_NUMBER: _ClassVar[int]
    number: int
    lease: int
    lease_left_s: float
    def __init__(self, number: _Optional[int] = ..., lease: _Optional[int] = ..., lease_left_s: _Optional[float] = ...) -> None: ...

class Drain(_message.Message):
    __slots__ = ("is_shutdown",)
    IS_SHUTDOWN_FIELD_NUMBER: _ClassVar[int]
    is_shutdown: bool
    def __init__(self, is_shutdown: _Optional[bool] = ...) -> None: ...
