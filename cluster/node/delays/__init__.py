"""Delayed tasks and cron schedules."""
