"""Named limits: concurrency limits and rate limits that handlers share.

A task starts only with a *permit*: the units that it needs of all its limits, which the ledger grants together or not
at all. The ledger counts them by *subject*, which is one limit in the cluster, on one node or for one tenant. A task
that does not fit stays in its queue, and a *waiter* keeps a *place* for it in the subject's *line*.

    needs.py          the subjects that a queue's tasks need
    permits_table.py  the replicated table, with one `usage.py` for each subject
    rate_clock.py     the clock that measures rates
    account.py        a node's side of the table: what it holds, and the commands that it sends
    task_permits.py   the permit of each task in flight
    waiters.py        a node's places in the lines
    limit_reasons.py  the reason that is recorded for a task that does not fit
    named_view.py     the limits that `quorate limit list` shows

`dispatch/holds/limiting.py` connects them to the dispatcher.
"""
