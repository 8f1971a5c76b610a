"""A node as the *host* of workers. Each worker has a session of its own, but no replica of the ledger.

The host runs an *agent* for each worker: a flow thread like the node's own, which borrows tasks, claims them under the
worker's session and follows them to their end. It uses a proxy in place of an executor.

    worker_service.py   the gRPC call that carries a connection
    hosted_workers.py   attaches workers, renews their leases and ends their agents
    adoption.py         decides which runs a worker keeps when it moves to this host
    agent.py            the parts of one agent
    executor_proxy.py   the worker's executor, as its agent sees it
    loan_router.py      passes offers and loans to the agents
    worker_load.py      the figures that workers report; `worker_news.py` and `sites.py` add them to the node's

The program on the other side is in `cluster/worker/`.
"""
