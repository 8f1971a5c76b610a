"""Accepting new tasks (`submits.py`): their validation, keys, deduplication and backpressure."""
