"""Tasks that run after others have finished: the options `after` and `run_if`, and a handler's `on_dead`.

Every node knows which keys have finished, so nothing is counted or stored besides the task's own record. `verdict.py`
decides what happens to a dependent, and `dispatch/dependents.py` applies that to the tasks in a node's partitions.
"""
