"""The flow thread, which owns a node's queues and its tasks in flight."""
