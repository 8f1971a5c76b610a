"""Loads handlers in other languages into a worker process: Java through an embedded JVM, and C as a shared library."""
