"""Schedules: `schedules.py` changes `schedules_table.py`, and `scheduler.py` fires them on the leader.

A *firing* is one occurrence of a schedule, and creates one task.
"""
