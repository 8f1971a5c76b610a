"""Decides which task is sent next and to which runner. It receives events and returns instructions.

Start with `scheduler.py`. `labels/` assigns each handler to a lane, `lanes/` queues the tasks, `pools/` chooses runners
and sizes their pools, and `capacity/` limits how much may run. All modules are cores: they use no clock and no I/O.
"""
