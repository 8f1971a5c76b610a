"""Schedules: computing their fire times, and deciding which of them are fired or skipped."""
