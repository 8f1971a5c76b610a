"""Delayed tasks: `delay_flow.py` moves them through the delay tiers, and `delayer.py` performs its I/O."""
