"""The index of the unfinished tasks in a node's partitions, and the cache of their bodies. Start with `index.py`."""
