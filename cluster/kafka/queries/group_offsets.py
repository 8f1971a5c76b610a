"""What consumer groups have committed, whoever their members are (shell).

The client library tells a client of its own group only, and each client is four threads and as many connections. So the coordinators are
asked over a connection each, in Kafka's own protocol; by a client for each group only where Python cannot log in as the library can.
"""

from __future__ import annotations

import logging
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Protocol

from confluent_kafka import Consumer, TopicPartition

from quorate.cluster.kafka.access.kafka_retry import ask_while_it_moves
from quorate.cluster.kafka.broker_connection import BrokerConnection, cannot_connect
from quorate.cluster.kafka.coordinators import Address, coordinators_of
from quorate.cluster.kafka.group_protocol import ask_committed, read_committed
from quorate.cluster.values.errors import QuorateError, Refused, Unavailable
from quorate.cluster.values.kafka_access import KafkaAccess

AGAIN_S = 0.5  # each try may be a login
Place = tuple[str, int]

_log = logging.getLogger(__name__)


class _Reader(Protocol):
    def read(self, places: Sequence[Place], timeout_s: float) -> dict[Place, int]: ...
    def close(self) -> None: ...


class GroupOffsets:
    """For one thread. `groups`: group -> the topics that it reads."""

    def __init__(self, access: KafkaAccess, groups: Mapping[str, Sequence[str]]) -> None:
        self._access, self._groups = access, groups
        self._reader: _Reader
        self._reader = _Clients(access, groups) if cannot_connect(access) else _Coordinators(access, groups)

    def close(self) -> None:
        self._reader.close()

    def read(self, places: Sequence[Place], timeout_s: float) -> dict[Place, int]:
        """Of those of `places` of which anything was committed. Raises `Unavailable` and `KafkaException`."""
        try:
            return self._reader.read(places, timeout_s)
        except (Refused, ValueError) as error:  # a login that is repeated for days may lock the user out
            _log.warning("offsets_asked_by_clients why=%s", self._access.without_secrets(str(error)))
            self._reader = _Clients(self._access, self._groups)
            return self._reader.read(places, timeout_s)


class _Coordinators:
    def __init__(self, access: KafkaAccess, groups: Mapping[str, Sequence[str]]) -> None:
        self._access, self._groups = access, groups
        self._coordinators: Mapping[Address, list[str]] = {}
        self._connections: dict[Address, BrokerConnection] = {}

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()
        self._coordinators = {}

    def read(self, places: Sequence[Place], timeout_s: float) -> dict[Place, int]:
        """Raises `Refused`, `ValueError` and `Unavailable`."""
        deadline = time.monotonic() + timeout_s
        partitions: defaultdict[str, list[int]] = defaultdict(list)
        for topic, number in places:
            partitions[topic].append(number)
        while True:
            was_connected = bool(self._connections)
            try:
                return self._ask(partitions)
            except (Refused, ValueError):  # the second: an answer to the login that is none
                self.close()
                raise
            except (OSError, QuorateError) as error:
                self.close()
                if time.monotonic() + AGAIN_S > deadline:
                    why = self._access.without_secrets(str(error))
                    raise Unavailable(f"the committed offsets cannot be read from Kafka: {why}") from error
                if not was_connected:  # else a broker may just have closed what had rested, or begun anew
                    time.sleep(AGAIN_S)

    def _ask(self, partitions: Mapping[str, Sequence[int]]) -> dict[Place, int]:
        self._coordinators = self._coordinators or coordinators_of(self._access, self._groups)
        found: dict[Place, int] = {}
        for address, groups in self._coordinators.items():
            connection = self._connections.get(address)
            if connection is None:
                connection = self._connections[address] = BrokerConnection(self._access, address)
            for group in groups:
                asked = {topic: partitions[topic] for topic in self._groups[group] if topic in partitions}
                found |= read_committed(connection.ask(ask_committed(group, asked)))
        return found


class _Clients:
    def __init__(self, access: KafkaAccess, groups: Mapping[str, Sequence[str]]) -> None:
        self._groups = groups
        self._members = {group: silent_client(access, group) for group in groups}

    def close(self) -> None:
        for member in self._members.values():
            member.close()

    def read(self, places: Sequence[Place], timeout_s: float) -> dict[Place, int]:
        committed: dict[Place, int] = {}
        for group, topics in self._groups.items():
            asked = [TopicPartition(*place) for place in places if place[0] in topics]
            for part in committed_of(self._members[group], asked, timeout_s) if asked else ():
                if part.offset >= 0:
                    committed[part.topic, part.partition] = part.offset
        return committed


def silent_client(access: KafkaAccess, group: str) -> Consumer:
    """It subscribes to nothing."""
    own = {"group.id": group, "enable.auto.commit": False, "topic.metadata.refresh.interval.ms": -1, "log_level": 0}
    return Consumer(access.client(own))


def committed_of(member: Consumer, asked: list[TopicPartition], timeout_s: float) -> list[TopicPartition]:
    """What the group of this consumer has committed. Raises `KafkaException`."""
    return ask_while_it_moves(lambda left_s: member.committed(asked, timeout=left_s), timeout_s)
