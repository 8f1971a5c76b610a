"""Draws benchmark results as charts."""
