"""Decides which task is sent next and to which runner. It receives events and returns instructions."""
