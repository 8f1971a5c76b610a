"""The handlers that the benchmarks run."""
