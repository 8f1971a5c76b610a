"""Runs the tasks that the scheduler has chosen, in worker processes or on remote workers.

Start with `runners/messages.py`, which defines the messages that every kind of runner exchanges with the main loop.

- `runners/` is the node's side of a worker process, `worker_process/` is the worker's side, and `ipc/` connects them.
- `languages/` loads Java and C handlers into a worker process.
- `remote_workers/` is the node's side of remote workers. Their protocol is in `executor/rpc/`, whose path is public.
- `system/` reads resource limits and usage from the operating system.
"""
