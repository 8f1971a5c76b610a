"""The node's side of worker processes, and the interface that they share with remote workers."""
