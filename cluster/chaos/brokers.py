"""Kafka in a run: one broker, or several of which one may die with its last moments (shell).

The first is also the controller, which chooses who leads when another is gone. A submit counts with `--acks 1` when one broker has it. So
one that dies while the others stand still takes what came to it meanwhile along, and its successor begins without that.
"""

from __future__ import annotations

import random
import signal
import time
from collections.abc import Sequence
from pathlib import Path

import psutil

from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.process_ends import send

OF_SEVERAL = {
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    # Else Kafka moves leaders back every five minutes. That loses the tail of acks=1 too, at moments which no judge knows.
    "auto.leader.rebalance.enable": "false",
}
TAIL_S = 0.5  # below what makes the controller take a broker for dead


class Brokers:
    """`ways`: names of listeners, which each broker has at `dialled_at`."""

    def __init__(self, folder: Path, count: int, ways: Sequence[str], dialled_at: str) -> None:
        listeners = dict.fromkeys(ways, "PLAINTEXT")
        properties = OF_SEVERAL if count > 1 else {}
        self._first = DevBroker(
            folder / "broker", listeners=listeners, listeners_dialled_at=dialled_at, properties=properties
        )
        self._others = [
            DevBroker(
                folder / f"broker{number}",
                listeners=listeners,
                listeners_dialled_at=dialled_at,
                properties=properties,
                joins=self._first,
            )
            for number in range(2, count + 1)
        ]

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.bootstrap for broker in self._all)

    def addresses_of(self, way: str) -> list[str]:
        return [broker.address_of(way) for broker in self._all]

    def start(self) -> None:
        """Those that do not run. Raises `BrokerError`."""
        for broker in self._all:
            broker.start()

    def stop(self) -> None:
        for broker in reversed(self._all):
            broker.stop()

    def kill_first(self) -> None:
        self._first.kill()

    def signal_first(self, number: signal.Signals) -> None:
        _signal(self._first, number)

    def kill_with_tail(self) -> None:
        """One of the others; nobody has what came to it in its last moments."""
        dying = random.choice(self._others)
        still = [broker for broker in self._all if broker is not dying]
        try:
            for broker in still:
                _signal(broker, signal.SIGSTOP)
            time.sleep(TAIL_S)
            dying.kill()
        finally:
            for broker in still:
                _signal(broker, signal.SIGCONT)

    @property
    def _all(self) -> list[DevBroker]:
        return [self._first, *self._others]


def _signal(broker: DevBroker, number: signal.Signals) -> None:
    pid = broker.pid
    if pid is not None:
        send(psutil.Process(pid), number)
