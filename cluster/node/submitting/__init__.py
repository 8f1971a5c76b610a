"""Accepting new tasks: keys, deduplication and backpressure."""
