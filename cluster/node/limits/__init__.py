"""Applying the limits that operators set."""
