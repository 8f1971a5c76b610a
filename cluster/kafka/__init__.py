"""Kafka as the task store: producers, consumers, offsets and topics.

A *checkpoint* lists a partition's unfinished offsets. It is written to the partition itself, so that the next owner
need not scan those records again.
"""
