"""Queues the reports, submits payments and notifications at a steady rate, and meanwhile kills the leader."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.local.demo.effects import stall_file
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.task import TaskState

HANDLERS = ("quorate.cluster.local.demo.shop",)
REPORTS = 20
ORDERS = 200  # each is a payment and a notification
ORDER_EVERY_S = 0.05
KEY_STEP = 100
KILL_AFTER_S = 3.0
PAYMENT_WITHIN_S = 20.0
LEADER_WITHIN_S = 20.0
STALL_S = 60.0  # the demo gives up when no task has finished for this long
POLL_S = 0.05
PROGRESS_EVERY_S = 0.2


class Workload:
    """One run of the shop's tasks. The lists hold the keys that were submitted, and `say` reports each step."""

    def __init__(self, cluster: LocalCluster, client: Client, database: Path, say: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._client = client
        self._database = str(database)
        self._say = say
        # Consecutive keys share a partition. These are far apart, as if from many clients, so that every node gets tasks.
        self._unused_keys = iter(client.reserve((REPORTS + 2 * ORDERS) * KEY_STEP)[::KEY_STEP])
        self.payments: list[int] = []
        self.reports: list[int] = []
        self.notifications: list[int] = []

    @property
    def keys(self) -> list[int]:
        return [*self.payments, *self.reports, *self.notifications]

    def run(self) -> float:
        """Return the seconds without a leader, once all tasks have finished or none has for `STALL_S`."""
        self._say(f"Queuing {REPORTS} slow reports, then paying and confirming {ORDERS} orders ...")
        self.reports += [self._submit("build_report") for _ in range(REPORTS)]
        with ThreadPoolExecutor(1, "failover") as pool:
            failover = pool.submit(self._replace_leader)
            started_at = time.monotonic()
            for order in range(ORDERS):
                time.sleep(max(0.0, started_at + order * ORDER_EVERY_S - time.monotonic()))
                self.payments.append(self._submit("pay"))
                self.notifications.append(self._submit("notify"))
        without_leader_s = failover.result()
        self._wait_for_tasks()
        return without_leader_s

    def _submit(self, handler: str) -> int:
        return self._client.options(key=next(self._unused_keys)).submit(handler, self._database, time.monotonic()).key

    def _replace_leader(self) -> float:
        """Kill the leader during a payment, restart it after the election, and return the seconds without a leader."""
        addresses = {node["name"]: node["api"] for node in self._cluster.describe()["nodes"]}
        if len(addresses) < 3:  # they would lose their quorum
            return 0.0
        time.sleep(KILL_AFTER_S)
        leader, killed_at = self._kill_paying_leader()
        self._say(f"Killed the leader, {leader}, with SIGKILL.")
        with Client(",".join(api for name, api in addresses.items() if name != leader)) as survivors:
            successor = _leader(survivors)
            without_leader_s = time.monotonic() - killed_at
        self._say(f"{successor} was elected after {without_leader_s:.1f} s. Restarting {leader} ...")
        self._cluster.start_node(leader)
        return without_leader_s

    def _kill_paying_leader(self) -> tuple[str, float]:
        """Return its name and the time. The bank stalls meanwhile, because a payment can end before its status arrives."""
        stall = stall_file(self._database)
        stall.touch()
        try:
            first = len(self.payments) + 1  # an earlier payment may already have its reply
            for _ in polling(PAYMENT_WITHIN_S, POLL_S):
                if self._is_paying(leader := _leader(self._client), self.payments[first:]):
                    break
            killed_at = time.monotonic()
            self._cluster.kill(leader)
            return leader, killed_at
        finally:
            stall.unlink()

    def _is_paying(self, node: str, payments: list[int]) -> bool:
        statuses = self._client.statuses(payments)
        return any(status.state is TaskState.RUNNING and status.node == node for status in statuses)

    def _wait_for_tasks(self) -> None:
        group, finished, stalls_at = self._client.group(self.keys), 0, time.monotonic() + STALL_S
        while finished < len(self.keys):
            if time.monotonic() >= stalls_at:
                self._say(f"Some tasks are unfinished, and none has finished for {STALL_S:g} s.")
                return
            time.sleep(PROGRESS_EVERY_S)
            with suppress(Unavailable):  # an election is in progress
                if (count := group.progress().finished) > finished:
                    finished, stalls_at = count, time.monotonic() + STALL_S


def _leader(client: Client) -> str:
    """Return the leader's name. Raises `Unavailable` if there is none within `LEADER_WITHIN_S`."""
    for _ in polling(LEADER_WITHIN_S, POLL_S):
        if leaders := [view.name for view in client.nodes() if view.is_leader]:
            return leaders[0]
    raise Unavailable(f"no leader was elected within {LEADER_WITHIN_S:g} s: see the nodes' logs")
