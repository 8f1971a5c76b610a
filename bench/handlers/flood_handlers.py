"""Handlers for the latency, delay and lane benchmarks. They declare no lane, so the executor has to learn it."""

from bench.handlers.work import burn_long, note_due, note_start, sleep_long
from quorate.executor import handler

for _task in (note_start, note_due, sleep_long, burn_long):
    handler(_task)
