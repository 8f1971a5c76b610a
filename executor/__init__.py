"""Declare handlers and run them in worker processes. This package depends on neither Kafka nor Raft.

- A *handler* is a function that runs tasks, and a *batch handler* takes many tasks in one call. A handler's *check*
  reports whether a task's side effect has already happened.
- A *source* is a set of handlers that are loaded together, such as Python modules, a plugin or a jar.
- A *runner* is a worker process or a remote worker. It has a *slot* for each task that it can run concurrently. The
  runners of a *pool* have the same source and the same *form*: one task at a time, threads or an event loop.
- A *lane* is one of four classes of tasks: CPU-bound or I/O-bound, and short or long. A *label* is the lane that
  measurements have chosen. A *kind* is a named subset of a handler's tasks with its own label.
- The *reserve* is the slots of a pool that long tasks may not use.
- A *lease* is a numbered, time-limited permission to run tasks that must not run on two nodes concurrently.
- The *owner thread* runs the executor's main loop. The *fork server* is a helper process that forks the workers.

The code has four groups, and the docstring of each says where to start reading: `handlers/` for handler authors,
`scheduling/`, `running/`, and the main loop in `engine/`. They share the types in `values/`.

Names are imported on first use, so that handler modules and clients start without loading the scheduler.
"""

from typing import TYPE_CHECKING

from quorate.executor.errors import (
    ExecutorError,
    ExecutorFull,
    ExecutorStopped,
    HandlerError,
    HandlerLoadError,
    JavaMissing,
    PayloadError,
    RetryLater,
    ShutdownInterrupt,
    TaskCancelled,
    TaskDied,
    TaskFailed,
    TaskTimedOut,
    TimeLimitExceeded,
)
from quorate.lazy_names import lazy_names

if TYPE_CHECKING:
    from quorate.executor.engine.executor import Executor
    from quorate.executor.engine.source_versions import SourceState, SourceStatistics
    from quorate.executor.handlers.batch import Batch
    from quorate.executor.handlers.call import Call
    from quorate.executor.handlers.context import Context
    from quorate.executor.handlers.declaration import Handler
    from quorate.executor.handlers.failure import Failure
    from quorate.executor.handlers.guarantee import CheckTerms, CheckWhen, Guarantee
    from quorate.executor.handlers.hooks import around_task, on_failure, on_worker_start, on_worker_stop
    from quorate.executor.handlers.limit import Limit
    from quorate.executor.handlers.registry import handler
    from quorate.executor.handlers.source import Kind, Source, of_jars, of_libraries, of_services
    from quorate.executor.retries import Again, GiveUp, Retry, decide, fault_of
    from quorate.executor.running.languages.find_java import find_java
    from quorate.executor.running.submission import TaskFuture
    from quorate.executor.scheduling.capacity.admission import Capacity
    from quorate.executor.values.encoding.payload import (
        PAYLOAD_BYTES_MAX,
        decode_arguments,
        decode_value,
        encode_arguments,
        encode_value,
    )
    from quorate.executor.values.run_log import LogKind, LogPart, LogRow
    from quorate.executor.values.stats import (
        AdaptiveLimit,
        Bottleneck,
        ExecutorStatistics,
        HandlerRuns,
        HandlerStatistics,
        LaneStatistics,
        Obstacle,
        ObstacleKind,
        RunnerStatistics,
        TaskPlace,
    )
    from quorate.executor.values.task import (
        Answer,
        CheckResult,
        Fault,
        Form,
        Label,
        Lane,
        Level,
        Limits,
        Outcome,
        Progress,
        Reason,
        Resource,
        Sample,
        Status,
        Task,
    )
    from quorate.executor.values.typed_values.conversion import convert

__all__ = [
    "PAYLOAD_BYTES_MAX",
    "AdaptiveLimit",
    "Again",
    "Answer",
    "Batch",
    "Bottleneck",
    "Call",
    "Capacity",
    "CheckResult",
    "CheckTerms",
    "CheckWhen",
    "Context",
    "Executor",
    "ExecutorError",
    "ExecutorFull",
    "ExecutorStatistics",
    "ExecutorStopped",
    "Failure",
    "Fault",
    "Form",
    "GiveUp",
    "Guarantee",
    "Handler",
    "HandlerError",
    "HandlerLoadError",
    "HandlerRuns",
    "HandlerStatistics",
    "JavaMissing",
    "Kind",
    "Label",
    "Lane",
    "LaneStatistics",
    "Level",
    "Limit",
    "Limits",
    "LogKind",
    "LogPart",
    "LogRow",
    "Obstacle",
    "ObstacleKind",
    "Outcome",
    "PayloadError",
    "Progress",
    "Reason",
    "Resource",
    "Retry",
    "RetryLater",
    "RunnerStatistics",
    "Sample",
    "ShutdownInterrupt",
    "Source",
    "SourceState",
    "SourceStatistics",
    "Status",
    "Task",
    "TaskCancelled",
    "TaskDied",
    "TaskFailed",
    "TaskFuture",
    "TaskPlace",
    "TaskTimedOut",
    "TimeLimitExceeded",
    "around_task",
    "convert",
    "decide",
    "decode_arguments",
    "decode_value",
    "encode_arguments",
    "encode_value",
    "fault_of",
    "find_java",
    "handler",
    "of_jars",
    "of_libraries",
    "of_services",
    "on_failure",
    "on_worker_start",
    "on_worker_stop",
]

_LAZY_NAMES = {
    "engine.executor": ("Executor",),
    "engine.source_versions": ("SourceState", "SourceStatistics"),
    "handlers.batch": ("Batch",),
    "handlers.call": ("Call",),
    "handlers.context": ("Context",),
    "handlers.declaration": ("Handler",),
    "handlers.failure": ("Failure",),
    "handlers.guarantee": ("CheckTerms", "CheckWhen", "Guarantee"),
    "handlers.hooks": ("around_task", "on_failure", "on_worker_start", "on_worker_stop"),
    "handlers.limit": ("Limit",),
    "handlers.registry": ("handler",),
    "handlers.source": ("Kind", "Source", "of_jars", "of_libraries", "of_services"),
    "retries": ("Again", "GiveUp", "Retry", "decide", "fault_of"),
    "running.languages.find_java": ("find_java",),
    "running.submission": ("TaskFuture",),
    "scheduling.capacity.admission": ("Capacity",),
    "values.encoding.payload": (
        "PAYLOAD_BYTES_MAX",
        "decode_arguments",
        "decode_value",
        "encode_arguments",
        "encode_value",
    ),
    "values.run_log": ("LogKind", "LogPart", "LogRow"),
    "values.stats": (
        "AdaptiveLimit",
        "Bottleneck",
        "ExecutorStatistics",
        "HandlerRuns",
        "HandlerStatistics",
        "LaneStatistics",
        "Obstacle",
        "ObstacleKind",
        "RunnerStatistics",
        "TaskPlace",
    ),
    "values.task": (
        "Answer",
        "CheckResult",
        "Fault",
        "Form",
        "Label",
        "Lane",
        "Level",
        "Limits",
        "Outcome",
        "Progress",
        "Reason",
        "Resource",
        "Sample",
        "Status",
        "Task",
    ),
    "values.typed_values.conversion": ("convert",),
}
__getattr__ = lazy_names(globals(), _LAZY_NAMES)

if __name__ != "quorate.executor":  # in a checkout, Python also finds this folder by its bare name
    raise ImportError("the package `executor` is `quorate.executor`: import it under that name")
