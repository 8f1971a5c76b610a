"""Finds tasks in any state: `matches.py` decides which match, and `task_search.py` reads them from Kafka."""
