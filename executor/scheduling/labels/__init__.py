"""Measures the cost of handlers and assigns each to a lane."""
