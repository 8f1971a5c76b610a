"""Cancellation: stopping a node's cancelled tasks, and answering the caller."""
