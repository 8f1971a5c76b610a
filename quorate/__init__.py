"""Quorate is a Python task queue on Kafka, coordinated by its own Raft group.

```python
from quorate import Client, handler

@handler
def add(a: int, b: int) -> int:
    return a + b

with Client("10.0.0.1:7001,10.0.0.2:7001") as client:
    print(client.submit("add", 2, 3).result())
```

This module exports the main API of three packages: `quorate.consensus` is the Raft ledger, `quorate.executor` runs
handlers, and `quorate.cluster` connects both to Kafka and to clients. Names are imported lazily, so a module of
handlers loads neither gRPC nor Kafka nor Raft.
"""

# Avoids importing `typing`, which takes longer than the rest of this module.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from quorate import testing
    from quorate.cluster import (
        AmbiguousOptionWarning,
        AsyncClient,
        AsyncTaskGroup,
        AsyncTaskHandle,
        Cancellation,
        CancelState,
        Client,
        DeadFilter,
        Exhausted,
        Finished,
        NewTask,
        Node,
        NodeSettings,
        QuorateError,
        Refused,
        ResultGone,
        SettingsError,
        Submitted,
        TaskCounts,
        TaskDead,
        TaskFilter,
        TaskGroup,
        TaskHandle,
        TaskQuery,
        TaskState,
        TaskStatus,
        Unavailable,
        WaitTimeout,
        WasCancelled,
        new_task,
    )
    from quorate.consensus import ConsensusError, KeyService, NoQuorum, OutcomeUnknown
    from quorate.errors import QuorateBaseError
    from quorate.executor import (
        Batch,
        Call,
        Context,
        Executor,
        ExecutorError,
        Failure,
        Handler,
        HandlerError,
        Limit,
        LogKind,
        PayloadError,
        Retry,
        RetryLater,
        ShutdownInterrupt,
        TaskCancelled,
        TaskDied,
        TaskFailed,
        TaskTimedOut,
        TimeLimitExceeded,
        around_task,
        checks,
        convert,
        handler,
        on_failure,
        on_worker_start,
        on_worker_stop,
    )

__all__ = [
    "AmbiguousOptionWarning",
    "AsyncClient",
    "AsyncTaskGroup",
    "AsyncTaskHandle",
    "Batch",
    "Call",
    "CancelState",
    "Cancellation",
    "Client",
    "ConsensusError",
    "Context",
    "DeadFilter",
    "Executor",
    "ExecutorError",
    "Exhausted",
    "Failure",
    "Finished",
    "Handler",
    "HandlerError",
    "KeyService",
    "Limit",
    "LogKind",
    "NewTask",
    "NoQuorum",
    "Node",
    "NodeSettings",
    "OutcomeUnknown",
    "PayloadError",
    "QuorateBaseError",
    "QuorateError",
    "Refused",
    "ResultGone",
    "Retry",
    "RetryLater",
    "SettingsError",
    "ShutdownInterrupt",
    "Submitted",
    "TaskCancelled",
    "TaskCounts",
    "TaskDead",
    "TaskDied",
    "TaskFailed",
    "TaskFilter",
    "TaskGroup",
    "TaskHandle",
    "TaskQuery",
    "TaskState",
    "TaskStatus",
    "TaskTimedOut",
    "TimeLimitExceeded",
    "Unavailable",
    "WaitTimeout",
    "WasCancelled",
    "around_task",
    "checks",
    "convert",
    "handler",
    "new_task",
    "on_failure",
    "on_worker_start",
    "on_worker_stop",
    "testing",
]


def __getattr__(name: str) -> "Any":
    """Import an exported name on first use (PEP 562)."""
    from importlib import import_module

    if name == "testing":
        found = import_module("quorate.testing")
    elif name == "__version__":
        found = import_module("importlib.metadata").version("quorate")
    elif name == "checks":
        found = import_module("quorate.executor.checks")
    elif name == "QuorateBaseError":
        found = import_module("quorate.errors").QuorateBaseError
    elif name in __all__:
        # A generator, so that a package is imported only if the earlier ones do not export the name.
        packages = (import_module(f"quorate.{package}") for package in ("executor", "cluster", "consensus"))
        found = next(getattr(package, name) for package in packages if name in package.__all__)
    else:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    globals()[name] = found
    return found


def __dir__() -> list[str]:
    return __all__
