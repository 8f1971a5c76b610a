"""The tasks of `bench.ordinary` and `bench.steady` in Dramatiq, on the broker of `dramatiq_results.py`."""

import dramatiq

from bench.peers.counting import ordinary_task, steady_task
from bench.peers.dramatiq_results import broker

submit = dramatiq.actor(ordinary_task, broker=broker, store_results=True).send
submit_steady = dramatiq.actor(steady_task, broker=broker, store_results=True).send
