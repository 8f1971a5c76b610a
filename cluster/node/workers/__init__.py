"""A node as the *host* of workers. Each worker has a session of its own, but no replica of the ledger.

The node's flow thread runs tasks on a worker as it does in the node's own executor (`flow/worker_flow.py`), but under
the worker's session and through a proxy.

    worker_service.py     the gRPC call that carries a connection
    hosted_workers.py     attaches workers, renews their leases and removes those that have left
    connected_worker.py   handles the messages of one worker
    executor_proxy.py     the worker's executor, as the flow thread sees it
    worker_load.py        the figures that workers report; `worker_news.py` and `sites.py` add them to the node's

The program on the other side is in `cluster/worker/`.
"""
