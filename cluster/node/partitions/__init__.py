"""Partition ownership: `partitions_table.py` assigns them, and `partition_keeper.py` takes and hands them over."""
