"""The demo: a shop whose tasks run on a local cluster while its leader is killed.

Start with `shop.py`, which has the handlers. `workload.py` submits their tasks and kills the leader. The handlers record
what they do in `effects.py`, and `report.py` counts it.
"""
