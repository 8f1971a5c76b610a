"""Delayed tasks: `delay_flow.py` moves them through the delay tiers, and `delayer.py` performs its I/O.

A *delay tier*, or tier, is a Kafka topic in which every record waits equally long.
"""
