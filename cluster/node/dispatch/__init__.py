"""Which task runs next, and where: the index of a node's backlog, the fair dispatcher, and loans between nodes.

Kafka returns records in offset order, but a node must choose tasks by handler, priority and tenant. Tasks that share
these properties form a *queue*. The *index* is a node's in-memory record of the unfinished tasks in its partitions, with
a *subqueue* for each queue in each partition. Each executor, the node's own or a worker's, has a *feed*. When the
executor has free slots, the feed's *dispatcher* chooses a queue, and its first tasks are *delivered* to the code that
runs them. That code later completes each record, so that its offset may be committed, or gives it back to wait again.

    Kafka -> Index -> Dispatcher -> Deliver -> (the task runs) -> complete -> commit to Kafka

Tasks also arrive from two other sources. Delayed tasks come from a delay topic when they are due. And a node with free
workers can ask another node for some of its waiting tasks, which it receives as a *loan*.

A task goes through the parts in this order:

    index/          where it waits; `dependents.py` and `ordering.py` keep it until other tasks have finished
    feed.py         takes it for one executor, with the next four parts; `shortlist.py` narrows a worker's choice
    holds/          everything that can keep its queue from starting, and the reasons
    rounds.py       takes it when `dispatcher.py` has chosen its queue, or asks for a loan (`loans/`)
    permitting.py   gets its permit, if it has limits
    delivery.py     checks it against the ledger, and delivers or parks it
    commits.py      commits its offset

Meanwhile, `upkeep.py` runs the periodic work: `review/` counts the queues, and `sweep/` visits long-waiting tasks.

All of it is pure. Start with `task_queues.py`, which receives the events.
"""
