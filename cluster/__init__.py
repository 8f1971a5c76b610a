"""The clients that submit tasks to a cluster, and the `Node` that runs them.

```python
from quorate.cluster import Client

with Client("10.0.0.1:7001,10.0.0.2:7001") as client:
    print(client.submit("add", 2, 3).result())
```

The modules use the terms of `consensus` and `executor`, and docs/glossary.md and docs/develop/terms.md have them all.
The most common are:

- A *key* is a task's integer ID. A *unique value* (an idempotency key) and an *order key* are unrelated to it: the
  submitter chooses them, to deduplicate tasks or to run them one at a time.
- The *ledger* is the state that Raft replicates. A *session* is a node's membership in it, which lasts while the node
  renews its *lease*.
- A *claim* in the ledger gives one session the right to run one numbered *attempt* of a key. A *mark* records that the
  key is *executed*: its task has finished, with any outcome.
- A *check* is a handler's function that reports whether an earlier attempt took effect. If it cannot tell, the task is
  *in doubt* until an operator decides. A *dead* task has failed permanently.
- A *queue* is the tasks with the same handler, kind, priority and tenant. An *envelope* is a task as stored in Kafka.
- A Kafka partition is read by one node, its *owner*. An *assignment* is one numbered period of that ownership.

Names are imported lazily: a client loads gRPC but neither Kafka nor Raft, and the exceptions load none of them.
"""

from typing import TYPE_CHECKING

from quorate.cluster.values.errors import (
    AmbiguousOptionWarning,
    Exhausted,
    QuorateError,
    Refused,
    ResultGone,
    SettingsError,
    TaskDead,
    Unavailable,
    WaitTimeout,
    WasCancelled,
)
from quorate.lazy_names import lazy_names

if TYPE_CHECKING:
    from quorate.cluster.client.async_client import AsyncClient
    from quorate.cluster.client.client import Client
    from quorate.cluster.client.handles import AsyncTaskGroup, AsyncTaskHandle, Finished, TaskGroup, TaskHandle
    from quorate.cluster.client.submitting.typed_new_task import new_task
    from quorate.cluster.node.node import Node
    from quorate.cluster.values.settings import NodeSettings
    from quorate.cluster.values.task import (
        Cancellation,
        CancelState,
        NewTask,
        Submitted,
        TaskCounts,
        TaskState,
        TaskStatus,
    )
    from quorate.cluster.values.views import DeadFilter, TaskFilter, TaskQuery

__all__ = [
    "AmbiguousOptionWarning",
    "AsyncClient",
    "AsyncTaskGroup",
    "AsyncTaskHandle",
    "CancelState",
    "Cancellation",
    "Client",
    "DeadFilter",
    "Exhausted",
    "Finished",
    "NewTask",
    "Node",
    "NodeSettings",
    "QuorateError",
    "Refused",
    "ResultGone",
    "SettingsError",
    "Submitted",
    "TaskCounts",
    "TaskDead",
    "TaskFilter",
    "TaskGroup",
    "TaskHandle",
    "TaskQuery",
    "TaskState",
    "TaskStatus",
    "Unavailable",
    "WaitTimeout",
    "WasCancelled",
    "new_task",
]

_LAZY_NAMES = {
    "client.async_client": ("AsyncClient",),
    "client.client": ("Client",),
    "client.handles": ("AsyncTaskGroup", "AsyncTaskHandle", "Finished", "TaskGroup", "TaskHandle"),
    "client.submitting.typed_new_task": ("new_task",),
    "node.node": ("Node",),
    "values.settings": ("NodeSettings",),
    "values.task": ("Cancellation", "CancelState", "NewTask", "Submitted", "TaskCounts", "TaskState", "TaskStatus"),
    "values.views": ("DeadFilter", "TaskFilter", "TaskQuery"),
}
__getattr__ = lazy_names(globals(), _LAZY_NAMES)

if __name__ != "quorate.cluster":  # in a checkout, Python also finds this folder by its bare name
    raise ImportError("the package `cluster` is `quorate.cluster`: import it under that name")
