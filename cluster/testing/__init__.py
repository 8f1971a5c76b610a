"""An in-memory cluster that stores and runs an application's tasks in the process of its tests."""
