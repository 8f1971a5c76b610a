"""Remote workers: `RemoteWorker` runs Python handlers, and other languages can implement `workers.proto`."""

from quorate.executor.remote_workers.access import Access, read_token
from quorate.executor.rpc.remote_worker import RemoteWorker

__all__ = ["Access", "RemoteWorker", "read_token"]
