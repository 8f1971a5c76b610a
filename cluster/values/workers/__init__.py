"""What a worker and its host node exchange: the messages of their connection, and the worker's declarations."""
