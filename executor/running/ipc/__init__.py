"""Communication between a node and its worker processes: frames, shared memory and fork requests."""
