"""Tasks that run after others have finished: the options `after` and `run_if`, and a handler's `on_dead`.

Every node knows which keys have finished, so nothing is counted or stored besides the task's own record. `verdict.py`
decides what happens to a dependent, and `dispatch/dependents.py` applies that to the tasks in a node's partitions.

A *link* leads from a key that did not succeed to the task that takes its place (`links.py`). A *lost* key will get
neither an outcome nor a link (`losses.py`).
"""
