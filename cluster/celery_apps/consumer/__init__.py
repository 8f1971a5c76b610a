"""Makes Celery's own worker, `celery worker`, a worker with a session.

Celery's main process forks, may be patched by gevent, and may run a task that holds the GIL for minutes. It can
therefore keep neither a gRPC stream nor a lease. A child process, the *connector*, does that for it, and Celery sees
only local sockets, as with any broker.

    in Celery's process   boot_step.py           starts and stops the consumer with the worker
                          declarations.py        the handlers that it declares
                          deliveries.py          passes messages to Celery, and reports how each has ended
                          requests.py            follows one message through Celery's pool
                          start_gate.py          when a message may start
                          connector_process.py   starts the connector, and opens links to it
    between them          links.py               the sockets and their messages
    in the connector      connector.py           the program, which also carries broadcasts
                          celery_executor.py     takes the place of a worker's executor
                          prefetched.py          the messages that Celery holds, and its room for more
                          run_counts.py          the figures for operators
                          silence.py             whether Celery is frozen
    in a third process    guard.py               kills the runs that would outlast their lease
    in all three          programs.py            finds and kills the processes of tasks
"""
