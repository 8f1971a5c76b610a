"""The dead-letter queue: `dead.py` lists, retries and discards its tasks."""
