"""Runs the Kafka brokers of a chaos run and injects their faults (shell).

The first broker is also the controller, which elects partition leaders. With `--acks 1`, a submit succeeds once one
broker has the record. A broker that dies while the others are paused therefore loses its unreplicated records.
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
    # Otherwise Kafka moves leadership back every five minutes. That also loses records written with acks=1, at times
    # that the checkers do not know.
    "auto.leader.rebalance.enable": "false",
}
TAIL_S = 0.5  # shorter than the controller's timeout for a broker


class Brokers:
    """The brokers of a run. Each has one listener per name in `ways`, advertised at the host `dialled_at`."""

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
        """Start the brokers that are not running. Raises `BrokerError`."""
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
        """Kill a broker other than the controller, pausing the rest so that its last records are not replicated."""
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
