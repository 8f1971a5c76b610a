"""Keeps `python -m quorate.executor.worker_process.fork_server` working.

A node of version 0.4 runs that command to replace its fork server, even after a newer version has been installed.
"""

from quorate.executor.running import worker_process

__path__ = worker_process.__path__
