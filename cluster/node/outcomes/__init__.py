"""Queries and operator actions on tasks: status, results, history, dead letters and doubts."""
