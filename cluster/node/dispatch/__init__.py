"""Which task runs next, and where: the index of a node's backlog, the fair dispatcher, and loans between nodes.

All of it is pure. Start with `task_queues.py`.
"""
