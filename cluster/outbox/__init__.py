"""The outbox: tasks that are written in the application's database transaction and submitted after it commits."""
