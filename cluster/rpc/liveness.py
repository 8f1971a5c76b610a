"""Decides when a client stops waiting for a *silent* node: one that neither responds nor refuses the connection.

A timeout cannot tell a dead machine from a slow call or a slow network. So the client *probes* nodes with gRPC's health
check, and calls a node silent only if it leaves a probe unanswered while another node answers one.

A node is probed before its first request, after a failed request, and during a long request. The other nodes are probed
only if it does not answer promptly.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from quorate.cluster.values.errors import Unavailable

HEAD_START_S = 0.2  # how long a node is probed alone; also the least interval between two probes of a node
CALL_PATIENCE_S = 0.4  # before a request that any node can serve
REPORT_PATIENCE_S = 0.75  # before a request that only this node can serve
PENDING_PATIENCE_S = 3.0  # during a request, which would then be repeated on another node
PROBE_EVERY_S = 2.0  # during a request
LONG_REQUEST_S = 6.0  # a request with a timeout up to this needs no probes, because it ends soon enough


@dataclass(frozen=True, slots=True)
class Fallback:
    """The client's `addresses`, and how long to wait for a node's first answer if one of the others responds."""

    addresses: tuple[str, ...]
    patience_s: float


class Probe(Protocol):
    """A future whose result is None if the node has answered, and otherwise the error."""

    def done(self) -> bool: ...
    def result(self) -> Unavailable | None: ...


AnyProbe = TypeVar("AnyProbe", bound=Probe)


class Liveness(Generic[AnyProbe]):
    """One client's latest probe of each node. `start_probe` sends a probe to an address."""

    def __init__(self, start_probe: Callable[[str], AnyProbe]) -> None:
        self._start_probe = start_probe
        self._probes: dict[str, tuple[float, AnyProbe]] = {}  # by address: the time of the start, and the probe

    def has_answered(self, address: str, since_s: float = float("-inf")) -> bool:
        """Return whether the node has answered its latest probe, and that probe started at `since_s` or later."""
        if address not in self._probes:
            return False
        started_s, probe = self._probes[address]
        return started_s >= since_s and probe.done() and probe.result() is None

    def forget(self, address: str) -> None:
        """Require a new probe of a node, because a request to it has failed."""
        if self.has_answered(address):
            del self._probes[address]

    def probe(self, address: str, now: float, every_s: float = 0.0) -> AnyProbe:
        """Return the node's latest probe. A new one starts unless that is pending or younger than `every_s`."""
        started_s, probe = self._probes.get(address, (now, None))
        if probe is None or (probe.done() and now - started_s >= every_s):
            probe = self._start_probe(address)
            self._probes[address] = now, probe
        return probe

    def check(self, address: str, fallback: Fallback, now: float) -> None:
        """Probe the other nodes if this one is late. Raises `Unavailable` if it is silent."""
        started_s, probe = self._probes.get(address, (now, None))
        if probe is None or probe.done() or now - started_s < HEAD_START_S:
            return
        others = [other for other in fallback.addresses if other != address]
        # Nodes that were probed in one round have the same start, so the answer of one counts against the others.
        if not any(self.has_answered(other, started_s) for other in others):
            for other in others:
                self.probe(other, now, HEAD_START_S)
        elif now - started_s >= fallback.patience_s:
            raise Unavailable(f"{address} is silent: it has not answered for {now - started_s:.1f} s")

    def check_pending(self, address: str, fallback: Fallback, now: float) -> None:
        """Keep probing a node that is working on a request. Raises `Unavailable` if it has become silent."""
        self.probe(address, now, PROBE_EVERY_S)
        self.check(address, Fallback(fallback.addresses, PENDING_PATIENCE_S), now)
