"""The lifecycle of a task on its node, from the dispatched record to the completed offset.

Start with the state machine in `task_life.py`. `life_driver.py` performs its I/O.

A *record* is a Kafka record of the task; each retry is a new record. To *complete* a record lets its offset be
committed. To *give it back* lets it be dispatched again.
"""
