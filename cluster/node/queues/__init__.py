"""Queries about the queues: counts by handler, and lists of unfinished tasks."""
