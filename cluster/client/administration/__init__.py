"""The operator methods of the blocking `Client`, by topic. `Client` inherits from the class in each module."""
