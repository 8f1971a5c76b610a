"""The outbox's Django app: a migration for its table, and `manage.py quorate_outbox`, which runs the relay."""
