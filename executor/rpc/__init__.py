"""Remote workers: `RemoteWorker` runs Python handlers, and other languages can implement `workers.proto`.

`RemoteWorker` is imported on first use. It depends on `Executor`, which needs this package's generated code.
"""

from typing import TYPE_CHECKING, Any

from quorate.executor.running.remote_workers.access import Access, read_token

if TYPE_CHECKING:
    from quorate.executor.rpc.remote_worker import RemoteWorker

__all__ = ["Access", "RemoteWorker", "read_token"]


def __getattr__(name: str) -> Any:
    """Import `RemoteWorker` on first use (PEP 562)."""
    if name != "RemoteWorker":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from quorate.executor.rpc.remote_worker import RemoteWorker

    globals()[name] = RemoteWorker
    return RemoteWorker
