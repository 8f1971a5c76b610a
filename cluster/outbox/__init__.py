"""The outbox: tasks that are written in the application's database transaction and submitted after it commits.

The *outbox* is a table with one row per task, and a *relay* submits its rows to the cluster.
"""
