"""Runs the Kafka brokers of a chaos run and injects their faults.

The first broker is also the controller, which elects partition leaders. A broker that dies while the others are
paused loses its unreplicated records, which no submit may have relied on.
"""

from __future__ import annotations

import random
import signal
import subprocess
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import psutil

from quorate.cluster.local.dev_broker import START_S, DevBroker
from quorate.cluster.local.kafka_jars import BrokerError, find_java, kafka_jars
from quorate.cluster.local.processes import send_signal

MULTI_BROKER_PROPERTIES = {
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    # Otherwise Kafka moves leadership back every five minutes, at times that are unknown to the checks after the run.
    "auto.leader.rebalance.enable": "false",
}
QUOTA = "producer_byte_rate"
UNREPLICATED_S = 0.5  # how long a broker runs alone before it is killed; shorter than the controller's broker timeout


class Brokers:
    """The brokers of a run. Each has the listeners `listener_names`, advertised at `advertised_host`."""

    def __init__(
        self,
        folder: Path,
        count: int,
        listener_names: Sequence[str],
        advertised_host: str,
        *,
        jvm_options: Sequence[str] | None = None,
    ) -> None:
        listeners = dict.fromkeys(listener_names, "PLAINTEXT")
        properties = MULTI_BROKER_PROPERTIES if count > 1 else {}
        new = partial(
            DevBroker,
            listeners=listeners,
            listeners_dialled_at=advertised_host,
            properties=properties,
            jvm_options=jvm_options,
        )
        self._first = new(folder / "broker")
        self._others = [new(folder / f"broker{number}", joins=self._first) for number in range(2, count + 1)]
        self._all = [self._first, *self._others]
        self._silent: list[DevBroker] = []
        self._quota_bytes_s: int | None = None

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.bootstrap for broker in self._all)

    def addresses_of(self, listener: str) -> list[str]:
        """Return each broker's address for this listener."""
        return [broker.address_of(listener) for broker in self._all]

    def start(self) -> None:
        """Start the brokers that are not running. Raises `BrokerError`."""
        for broker in self._all:
            broker.start(START_S)

    def stop(self) -> None:
        for broker in reversed(self._all):
            broker.stop()

    def kill_first(self) -> None:
        self._first.kill()

    def signal_first(self, signum: signal.Signals) -> None:
        _signal(self._first, signum)

    def set_quota(self, bytes_s: int | None) -> None:
        """Limit the bytes per second that all clients may write, or remove the limit. Raises `BrokerError`."""
        if bytes_s == self._quota_bytes_s:
            return
        # Kafka's Python client cannot change quotas.
        tool = [str(find_java()), "-XX:TieredStopAtLevel=1", "-cp", f"{kafka_jars()}/*", "kafka.admin.ConfigCommand"]
        change = ["--add-config", f"{QUOTA}={bytes_s}"] if bytes_s else ["--delete-config", QUOTA]
        options = ["--bootstrap-server", self.bootstrap, "--alter", "--client-defaults", *change]
        try:
            subprocess.run([*tool, *options], check=True, capture_output=True, text=True, timeout=START_S)
        except subprocess.SubprocessError as error:
            raise BrokerError(f"the quota could not be changed: {getattr(error, 'stderr', None) or error}") from None
        self._quota_bytes_s = bytes_s

    def silence_one(self) -> None:
        """Freeze a broker other than the controller."""
        self._silent.append(random.choice(self._others))
        _signal(self._silent[-1], signal.SIGSTOP)

    def restart_silent(self) -> None:
        while self._silent:
            self._silent.pop().kill()
        self.start()

    def kill_with_unreplicated_records(self) -> None:
        """Kill a broker other than the controller, pausing the rest so that its last records are not replicated."""
        victim = random.choice(self._others)
        paused = [broker for broker in self._all if broker is not victim]
        try:
            for broker in paused:
                _signal(broker, signal.SIGSTOP)
            time.sleep(UNREPLICATED_S)
            victim.kill()
        finally:
            for broker in paused:
                _signal(broker, signal.SIGCONT)


def _signal(broker: DevBroker, signum: signal.Signals) -> None:
    pid = broker.pid
    if pid is not None:
        send_signal(psutil.Process(pid), signum)
