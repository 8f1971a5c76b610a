"""The program `quorate worker`: an executor that gets its tasks from a node, under a session of its own.

`worker.py` is the entry point. The other side of the connection is in `node/workers/`.
"""
