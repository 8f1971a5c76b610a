"""Which broker knows about a group of consumers (shell)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.cluster.kafka.broker_connection import BrokerConnection
from quorate.cluster.kafka.group_protocol import ask_coordinator, read_coordinator
from quorate.cluster.values.kafka_access import KafkaAccess

Address = tuple[str, int]


def coordinators_of(access: KafkaAccess, groups: Iterable[str]) -> Mapping[Address, list[str]]:
    """Groups by the broker that answers for them. Raises `OSError`, `RecordError`, `Refused`, and `Unavailable` while one has none."""
    found: dict[Address, list[str]] = {}
    with _first_living(access) as broker:
        for group in groups:
            found.setdefault(read_coordinator(broker.ask(ask_coordinator(group))), []).append(group)
    return found


def _first_living(access: KafkaAccess) -> BrokerConnection:
    last = OSError(f"no broker address is given in {access}")
    for address in access.addresses.split(","):
        host, _, port = address.rpartition(":")
        try:
            return BrokerConnection(access, (host, int(port)))
        except OSError as error:
            last = error
    raise last
