"""How a worker runs its tasks: one at a time, in threads, in an event loop or in batches."""
