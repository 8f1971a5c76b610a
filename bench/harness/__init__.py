"""Clusters, load generators and reporting that several benchmarks share."""
