"""The layout of the task log: its topics, partitions, queues and records."""
