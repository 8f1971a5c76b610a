"""The lifecycle of a task on its node, from the dispatched record to the completed offset.

`record_classifier.py` sends each record to one of two state machines: `fast_path.py` for tasks that need no claim, and
`task_life.py` for all others. docs/develop/life-of-a-task.md explains the design.
"""
