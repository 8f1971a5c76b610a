"""Stores each task's log in Kafka, and reads it back on any node.

`log_writer.py` writes the parts of many logs as one record, a *group*, to the only partition of the logs topic.
`log_reader.py` indexes the groups by task, and `log_pages.py` turns one task's parts into entries with cursors.
`task_status/log_queries.py` answers the clients.
"""
