"""The flow thread, which drives dispatching and the lifecycle. It owns a node's queues and its tasks in flight."""
