"""Queries about single tasks: their state (`tasks.py`), output and explanation, and the tasks in doubt."""
