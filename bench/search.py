"""Measure how long a search takes.

Usage: `python -m bench.search [--json] [--quick]`

Three nodes run a million tasks, or 100,000 with `--quick`. Each has an order number and an address as its arguments.
A tenth as many further tasks then wait behind a pause.
"""

from __future__ import annotations

import time

from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from quorate import Client

FIRST_ORDER = 10_000_000
PART = 50_000
ROUNDS = 3
WAIT_S = 600.0


def submit(client: Client, orders: range, *, waits: bool) -> None:
    for first in range(0, len(orders), PART):
        calls = [(order, f"customer{order * 7919 % 99_991}@example.com") for order in orders[first : first + PART]]
        group = client.submit_many("confirm", calls)
        if waits:
            group.wait(WAIT_S)


def seconds(client: Client, query: str, *, to_the_end: bool) -> float:
    """Return the time until the last page, or else until the first match."""
    started, found = time.perf_counter(), 0
    for page in client.search(query):
        found += len(page.tasks)
        if page.left_out:
            raise RuntimeError(f"the history has left out {page.left_out} runs")
        if found and not to_the_end:
            break
    if not found:
        raise RuntimeError(f"the search for {query} has found nothing")
    return time.perf_counter() - started


def main() -> None:
    options = bench_options(__doc__).parse_args()
    count = 100_000 if options.quick else 1_000_000
    oldest, recent = str(FIRST_ORDER), str(FIRST_ORDER + count - 1000)
    with (
        bench_broker(options.directory) as kafka,
        running_cluster(disk_directory(options.directory), ["bench.handlers.noop_handlers"], kafka) as running,
    ):
        client = running.client

        def timed(query: str, *, to_the_end: bool = True) -> dict[str, object]:
            return figure([seconds(client, query, to_the_end=to_the_end) for _ in range(ROUNDS)], "s")

        submit(client, range(FIRST_ORDER, FIRST_ORDER + count), waits=True)
        figures = {
            "oldest_order_s": timed(oldest),
            "first_match_s": timed(recent, to_the_end=False),
            "in_every_block_s": timed("customer471 1@example"),
        }
        client.pause("handler:confirm")
        submit(client, range(FIRST_ORDER + count, FIRST_ORDER + count + count // 10), waits=False)
        figures["with_backlog_s"] = timed(oldest)
    print_report("search", ROUNDS, figures, as_json=options.json)


if __name__ == "__main__":
    main()
