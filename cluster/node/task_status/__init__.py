"""Queries about single tasks: their state (`tasks.py`), log and explanation, and the tasks in doubt."""
