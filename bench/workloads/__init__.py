"""Individual measurements that a benchmark combines into its report. `__main__.py` is the benchmark of real work."""
