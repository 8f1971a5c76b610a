"""Delayed tasks: moving them through the delay tiers, and dispatching them when they are due."""
