"""Everything that keeps a due task from starting. Each such thing is a *hold*, and `hold.py` has their interface.

    pauses.py     paused handlers, lanes and tenants
    this_node.py  a node that lacks the handler, is drained, has no quorum, or has too much in flight
    filling.py    batches that wait for more tasks
    limiting.py   named limits and per-tenant limits; `claimed_tasks.py` has the tasks that wait for them in flight
    turns.py      order keys and debounce keys
    parents.py    a tenant's running tasks that wait for other tasks
    workers.py    the executor's slots, limits, memory and failing workers

`all_holds.py` lists them, and `tally.py` collects the reasons for the node's status.
"""
