"""Routes the nodes' connections to each other, to Kafka and to clients through loopback proxies.

Each server binds to 127.0.0.1 and is dialed at the same port of another loopback address, where a proxy applies the
fault rules. Kafka has one listener per node. Every link can therefore be disturbed separately, without root privileges.
The workload's submits and the run's own queries go to the nodes directly; the callers use the proxies.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence

from quorate.cluster.chaos.injection.proxy import Pair, Proxy, Rule
from quorate.cluster.local.node_command import HOST

PROXY_HOST = "127.0.0.2"  # Linux treats all of 127.0.0.0/8 as loopback
# These stand for the dialing end of a link. Each node has its own broker addresses, and all clients are treated alike, so
# the other end is enough to identify the link.
_NODE, _CLIENT = "a node", "a client"


class Direction(enum.Flag):
    """A direction of traffic between a node and its peers, Kafka or clients."""

    TO_PEERS = enum.auto()
    FROM_PEERS = enum.auto()
    TO_KAFKA = enum.auto()
    FROM_KAFKA = enum.auto()
    TO_CLIENTS = enum.auto()
    FROM_CLIENTS = enum.auto()
    PEERS = TO_PEERS | FROM_PEERS
    KAFKA = TO_KAFKA | FROM_KAFKA
    ALL = PEERS | KAFKA | TO_CLIENTS | FROM_CLIENTS


class Network:
    """The proxies of a chaos run.

    `peers` maps each node's name to the address at which the other nodes reach it. `kafka` maps the name to the
    addresses at which that node reaches the brokers, and `apis` to those at which clients reach the node. A `Rule` says
    how a link is cut or degraded.
    """

    def __init__(
        self, peers: Mapping[str, str], kafka: Mapping[str, Sequence[str]], apis: Mapping[str, Sequence[str]] = {}
    ) -> None:
        self._peers = peers
        self._kafka = kafka
        self._apis = apis
        self._between_nodes = Proxy({address: _bind_address(address) for address in peers.values()})
        self._to_kafka = Proxy(
            {address: _bind_address(address) for brokers in kafka.values() for address in brokers},
            source=lambda _: _NODE,
        )
        self._from_clients = Proxy(
            {address: _bind_address(address) for ports in apis.values() for address in ports}, source=lambda _: _CLIENT
        )
        self._proxies = (self._between_nodes, self._to_kafka, self._from_clients)

    def __enter__(self) -> Network:
        for proxy in self._proxies:
            proxy.start()
        return self

    def __exit__(self, *_: object) -> None:
        for proxy in self._proxies:
            proxy.stop()

    def disrupt(self, names: Iterable[str], directions: Direction, rule: Rule) -> None:
        """Apply `rule` to these directions of each node's traffic, including among these nodes, until `heal`."""
        between_nodes: dict[Pair, Rule] = {}
        to_kafka: dict[Pair, Rule] = {}
        from_clients: dict[Pair, Rule] = {}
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
            if Direction.TO_CLIENTS in directions:
                from_clients |= {(api, _CLIENT): rule for api in self._apis.get(name, ())}
            if Direction.FROM_CLIENTS in directions:
                from_clients |= {(_CLIENT, api): rule for api in self._apis.get(name, ())}
        self._between_nodes.set_rules(between_nodes)
        self._to_kafka.set_rules(to_kafka)
        self._from_clients.set_rules(from_clients)

    def heal(self) -> None:
        for proxy in self._proxies:
            proxy.heal()

    def reset(self, names: Iterable[str]) -> None:
        """Close all connections of these nodes with a TCP reset."""
        for name in names:
            for broker in self._kafka[name]:
                self._to_kafka.reset(_NODE, broker)
            for api in self._apis.get(name, ()):
                self._from_clients.reset(_CLIENT, api)
            for other in self._peers.values():
                self._between_nodes.reset(self._peers[name], other)


def proxy_address(address: str) -> str:
    """Return the address of the proxy for the server that listens on `address`."""
    return f"{PROXY_HOST}:{address.rpartition(':')[2]}"


def _bind_address(address: str) -> str:
    """Return the address on which the server behind this proxy address really listens."""
    return f"{HOST}:{address.rpartition(':')[2]}"
