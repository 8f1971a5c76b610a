"""Benchmarks of Quorate. Each top-level module is one benchmark; see README.md."""
