"""Consuming the partitions that a node owns, and committing their offsets."""
