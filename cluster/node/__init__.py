"""A node: the threads that carry out the engine's decisions."""
