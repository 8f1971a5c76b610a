"""The positions of a task's fields in the list that a worker process receives.

A `Task` is sent as a msgpack array. The worker indexes that list directly, to avoid building a `Task` for every run.
"""

from quorate.executor.values.task import Task

HANDLER = Task._fields.index("handler")
ARGUMENTS = Task._fields.index("arguments")
KIND = Task._fields.index("kind")
LEASE = Task._fields.index("lease")
EXPIRES_MS = Task._fields.index("expires_ms")
TRACE = Task._fields.index("trace")
