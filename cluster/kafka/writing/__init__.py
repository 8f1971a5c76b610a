"""Producing records."""
