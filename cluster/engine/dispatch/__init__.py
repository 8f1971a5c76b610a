"""Which task runs next, and where: the index of a node's backlog, the fair dispatcher, and loans between nodes.

Start with `task_queues.py`, which connects the other modules. docs/develop/dispatch.md explains the design.
"""
