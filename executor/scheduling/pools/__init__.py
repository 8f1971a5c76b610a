"""Pools of runners, one per source and form: their sizes and their workloads."""
