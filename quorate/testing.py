"""Test an application without a cluster: in-memory clients, and single runs of handlers. See docs/use/testing.md."""

from quorate.cluster.testing.memory_clients import AsyncMemoryClient, MemoryClient, in_memory
from quorate.cluster.testing.memory_cluster import SubmittedTask
from quorate.executor.testing import ContextRunner, ContextValues, Ran, check, run, with_context

__all__ = [
    "AsyncMemoryClient",
    "ContextRunner",
    "ContextValues",
    "MemoryClient",
    "Ran",
    "SubmittedTask",
    "check",
    "in_memory",
    "run",
    "with_context",
]
