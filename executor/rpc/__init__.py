"""The protocol of remote workers in other languages (`workers.proto`), and the credentials for `Executor.listen`."""

from quorate.executor.running.remote_workers.access import Access, read_token

__all__ = ["Access", "read_token"]
