"""Which task runs next, and where: the index of a node's backlog, the fair dispatcher, and loans between nodes.

The *index* is a node's in-memory record of the unfinished tasks in its partitions. It has a *subqueue* for each queue
in each partition. The *dispatcher* chooses among the queues. A *loan* is a set of tasks that their owner passes to a
node with free workers.

All of it is pure. Start with `task_queues.py`.
"""
