"""Times the same operations through every interface. `__main__.py` describes the benchmark."""
