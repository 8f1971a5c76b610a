"""Schedules: `schedules.py` changes `schedules_table.py`, and `scheduler.py` fires them on the leader."""
