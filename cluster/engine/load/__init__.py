"""Load accounting: backlog counts, admission control, shares of cluster-wide limits, and run statistics."""
