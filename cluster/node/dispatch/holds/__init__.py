"""Everything that keeps a due task from starting. Each such thing is a *hold*, and `hold.py` has their interface.

    pauses.py          paused handlers, lanes and tenants
    this_node.py       a node that lacks the handler, is drained, has no quorum, or has too much in flight
    filling.py         batches that wait for more tasks
    limiting.py        named limits and per-tenant limits
    closing_bursts.py  debounced tasks that were chosen, and need the rest of a limit
    parents.py         a tenant's running tasks that wait for other tasks
    workers.py         the executor's slots, limits, memory and failing workers

A hold sees the queues only through `available_tasks.py`. `all_holds.py` lists the holds, and `reason_counts.py`
collects their reasons for the node's status.
"""
