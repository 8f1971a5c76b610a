"""The handlers of a node: their sources (`handlers.py`), their replicated labels, and those that no node has."""
