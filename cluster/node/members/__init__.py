"""This node's membership in the cluster, and what it knows of the other nodes."""
