"""A dead node's consumers leave their groups at once, and do not wait for Kafka to miss them (shell).

Kafka gives up a member six seconds after its last heartbeat; until then its partitions are not read. But the other nodes know sooner: the
dead node's connections were closed by its kernel, and its port refuses new ones. They then say on its behalf that it has left, the way
Kafka's admin tools remove a member. It decides nothing but who reads which partition: a living node that was cut off from
its peers only joins its groups again, and what it had read is de-duplicated or claimed as after any rebalance.
"""

from __future__ import annotations

import logging
import socket
import time
from collections.abc import Callable, Iterable, Sequence

from quorate.cluster.kafka.broker_connection import BrokerConnection, cannot_connect
from quorate.cluster.kafka.coordinators import coordinators_of
from quorate.cluster.kafka.group_protocol import ask_members, ask_to_leave, read_left, read_members
from quorate.cluster.kafka.member_names import node_of
from quorate.cluster.values.errors import QuorateError, Refused
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.watched_thread import WatchedThread

LOOK_EVERY_S = 0.1
REFUSALS = 2  # one after the other: a node that starts again listens soon
DIAL_S = 0.3
AGAIN_S = 0.3  # after Kafka could not do it; each try may be a login
SAY_AGAIN_S = 60.0

_log = logging.getLogger(__name__)


class Evictor:
    """`away()`: members of the group without a link, by address. `name_of(address)`: what a node's consumers call themselves, "" if that
    was never heard. `groups`: all that our nodes consume in."""

    def __init__(
        self,
        kafka: KafkaAccess | str,
        groups: Sequence[str],
        *,
        away: Callable[[], Iterable[str]],
        name_of: Callable[[str], str],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._access, self._groups = KafkaAccess.of(kafka), groups
        self._away, self._name_of = away, name_of
        self._refusals: dict[str, int] = {}
        self._evicted: set[str] = set()  # since they were last seen
        self._again_at = 0.0
        self._said_at: dict[str, float] = {}  # by node
        self._thread = WatchedThread("evictor", self._run, failed)
        self.start, self.stop = self._thread.start, self._thread.stop

    def _run(self) -> None:
        if (why := cannot_connect(self._access)) is not None:
            _log.info(
                "members_of_dead_nodes_are_left_to_kafka why=%s is supported only by the Kafka client library", why
            )
            return
        while not self._thread.stopping.wait(LOOK_EVERY_S):
            self._look()

    def _look(self) -> None:
        away = set(self._away())
        self._evicted &= away
        self._refusals = {address: count for address, count in self._refusals.items() if address in away}
        for address in away - self._evicted:
            refused = is_refused(address)
            self._refusals[address] = self._refusals.get(address, 0) + 1 if refused else 0
            if self._refusals[address] < REFUSALS or time.monotonic() < self._again_at:
                continue
            if self._is_evicted(self._name_of(address)):
                self._evicted.add(address)
            else:
                self._again_at = time.monotonic() + AGAIN_S

    def _is_evicted(self, name: str) -> bool:
        """False: the broker could not do it now, and is asked again soon. What it refuses is left to Kafka's own time-out: a login that is
        repeated for days may lock the user out."""
        try:
            left = evict(self._access, self._groups, name) if name else 0
        except (OSError, ValueError, QuorateError) as error:  # the second: an answer to the login that is none
            now = time.monotonic()
            if now - self._said_at.get(name, -SAY_AGAIN_S) >= SAY_AGAIN_S:
                self._said_at[name] = now
                why = self._access.without_secrets(str(error))
                _log.warning("members_not_evicted node=%s why=%s", name, why)
            return isinstance(error, Refused)
        self._said_at.pop(name, None)
        if left:
            _log.info("members_evicted node=%s members=%d", name, left)
        return True


def is_refused(address: str) -> bool:
    """No process listens there, by the machine's own word: silence would prove nothing."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host, int(port)), DIAL_S).close()
    except ConnectionRefusedError:
        return True
    except OSError:
        return False
    return False


def evict(kafka: KafkaAccess | str, groups: Sequence[str], client: str) -> int:
    """Members of the node `client` leave these groups. -> how many did by this call. Raises `OSError`, `RecordError`, `Refused`,
    and `Unavailable` when the groups are moving."""
    left, access = 0, KafkaAccess.of(kafka)
    for address, of_address in coordinators_of(access, groups).items():
        with BrokerConnection(access, address) as broker:
            for group, members in read_members(broker.ask(ask_members(of_address))).items():
                names = [each.member for each in members if node_of(each.client) == client]
                if names:
                    left += read_left(broker.ask(ask_to_leave(group, names)))
    return left
