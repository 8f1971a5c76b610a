"""Limits, pauses, purges and renames.

`changes.py` writes an operator's change to `limits_table.py`, and `limits_in_force.py` applies it on each node.
`shared_totals.py` obtains a node's shares of the limits `total:` and `rate:`, which its executor enforces. Named limits
and `tenant:` are enforced at dispatch, by `permits/`. `limit_pauses.py` stores the pauses of named limits.
"""
