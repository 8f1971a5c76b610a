"""Routes the nodes' connections to each other and to Kafka through loopback proxies.

Each server binds to 127.0.0.1 and is dialed at the same port of another loopback address, where a proxy applies the
fault rules. Kafka has one listener per node. Every link can therefore be disturbed separately, without root privileges.
Clients connect to the nodes directly.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence

from quorate.cluster.chaos.injection.proxy import Pair, Proxy, Rule
from quorate.cluster.local.node_command import HOST

PROXY_HOST = "127.0.0.2"  # Linux treats all of 127.0.0.0/8 as loopback
# Stands for the node's end in every rule for a Kafka link. Each node has its own broker addresses, so the broker's end
# is enough to identify the link.
_NODE = "a node"


class Direction(enum.Flag):
    """A direction of traffic between a node and its peers or Kafka."""

    TO_PEERS = enum.auto()
    FROM_PEERS = enum.auto()
    TO_KAFKA = enum.auto()
    FROM_KAFKA = enum.auto()
    PEERS = TO_PEERS | FROM_PEERS
    KAFKA = TO_KAFKA | FROM_KAFKA
    ALL = PEERS | KAFKA


class Network:
    """The proxies of a chaos run.

    `peers` maps each node's name to the address at which the other nodes reach it. `kafka` maps the name to the
    addresses at which that node reaches the brokers. A `Rule` says how a link is cut or degraded.
    """

    def __init__(self, peers: Mapping[str, str], kafka: Mapping[str, Sequence[str]]) -> None:
        self._peers, self._kafka = peers, kafka
        self._between_nodes = Proxy({address: _bind_address(address) for address in peers.values()})
        self._to_kafka = Proxy(
            {address: _bind_address(address) for brokers in kafka.values() for address in brokers},
            source=lambda _: _NODE,
        )

    def __enter__(self) -> Network:
        self._between_nodes.start()
        self._to_kafka.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._between_nodes.stop()
        self._to_kafka.stop()

    def disrupt(self, names: Iterable[str], directions: Direction, rule: Rule) -> None:
        """Apply `rule` to these directions of each node's traffic, including among these nodes, until `heal`."""
        between_nodes: dict[Pair, Rule] = {}
        to_kafka: dict[Pair, Rule] = {}
        for name in names:
            own, brokers = self._peers[name], self._kafka[name]
            others = [address for address in self._peers.values() if address != own]
            if Direction.TO_PEERS in directions:
                between_nodes |= {(own, other): rule for other in others}
            if Direction.FROM_PEERS in directions:
                between_nodes |= {(other, own): rule for other in others}
            if Direction.TO_KAFKA in directions:
                to_kafka |= {(_NODE, broker): rule for broker in brokers}
            if Direction.FROM_KAFKA in directions:
                to_kafka |= {(broker, _NODE): rule for broker in brokers}
        self._between_nodes.set_rules(between_nodes)
        self._to_kafka.set_rules(to_kafka)

    def heal(self) -> None:
        self._between_nodes.heal()
        self._to_kafka.heal()

    def reset(self, names: Iterable[str]) -> None:
        """Close all connections of these nodes with a TCP reset."""
        for name in names:
            for broker in self._kafka[name]:
                self._to_kafka.reset(_NODE, broker)
            for other in self._peers.values():
                self._between_nodes.reset(self._peers[name], other)


def _bind_address(address: str) -> str:
    """Return the address on which the server behind this proxy address really listens."""
    return f"{HOST}:{address.rpartition(':')[2]}"
