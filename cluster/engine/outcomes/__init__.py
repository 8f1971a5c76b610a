"""Queries about tasks: their status, results, history and dead-letter records."""
