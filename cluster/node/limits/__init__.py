"""Limits, pauses, purges and renames.

`changes.py` writes an operator's change to `limits_table.py`, and `limits_in_force.py` applies it on each node.
`shared_totals.py` and `tenant_leases.py` obtain a node's shares of the cluster-wide limits.
"""
