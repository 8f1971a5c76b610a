"""The code that runs in worker processes, and the fork server that starts them.

`main.py` is the entry point. It loads the handlers and passes control to one of the *forms* in `forms/`, which run
tasks one at a time, in threads or in an event loop. A *side thread* exchanges control messages with the node.

The *slot table* is shared memory with a row for each running task, which the node can read even after a crash.
"""
