"""The flow thread's wait for input, and a query's wait for replies, end on time however short they are."""

from __future__ import annotations

import queue
import threading
from contextlib import suppress

from quorate.cluster.clocks import next_item
from tests.waiting import until


def test_a_wait_that_expires_before_it_blocks_ends_without_an_item() -> None:
    def wait_often() -> None:
        for _ in range(5000):  # the timeout has to expire between two steps of `SimpleQueue.get`
            with suppress(queue.Empty):
                next_item(queue.SimpleQueue[int](), 1e-9)

    thread = threading.Thread(target=wait_often, daemon=True)
    thread.start()
    until(lambda: not thread.is_alive())


def test_an_item_is_returned_even_after_the_deadline() -> None:
    items = queue.SimpleQueue[int]()
    items.put(7)
    assert next_item(items, -1.0) == 7
