"""Individual measurements that a benchmark combines into its report."""
