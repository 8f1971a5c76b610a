"""Cancellation: `cancels.py` records a request in `cancels_table.py`, and `cancel_reporter.py` stops the task."""
