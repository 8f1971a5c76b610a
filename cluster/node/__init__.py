"""A node, with one folder per feature. `node.py` and `parts/` construct the parts, and start and stop them.

A folder holds a feature's *core*, which decides without a clock or I/O, any *table* that Raft replicates for it, and
its *shell*, the threads and calls that carry the decisions out. A folder's docstring names its entry points.
"""
