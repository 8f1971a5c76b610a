"""A consumer of a group in a thread of its own: it subscribes, takes step after step until it is stopped, concludes, and leaves (shell).

While it *rests* it is in no group: others read its partitions, and the thread goes on, as what was read may still have to be completed.

A client that has lost its group may never find back, and says nothing. So one that stays outside for long is replaced. It has no partitions
then, so nothing is dropped with it.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Sequence

from confluent_kafka import Consumer, KafkaException, TopicPartition

from quorate.cluster.kafka.renewable_consumer import RenewableConsumer
from quorate.cluster.watched_thread import WatchedThread

OnPartitions = Callable[[Consumer, list[TopicPartition]], None]
OUTSIDE_S = 30.0  # five times what a rebalance waits for a dead member
OUTSIDE_MAX_S = 480.0  # it doubles, to above the 300 s that Kafka lets a rebalance take

_log = logging.getLogger(__name__)


def _nothing() -> None:
    pass


class GroupMember(WatchedThread):
    """`step` polls the consumer, which serves `assigned`, `revoked` and `lost` on this thread. `conclude`: the last commit. `rests` may be
    set by any thread; `has_left` says that it has given up all partitions since."""

    def __init__(
        self,
        name: str,
        consumer: Consumer,
        topics: Sequence[str],
        *,
        step: Callable[[], None],
        assigned: OnPartitions,
        revoked: OnPartitions,
        lost: OnPartitions,
        failed: Callable[[BaseException], None],
        conclude: Callable[[], None] = _nothing,
        outside_s: float = OUTSIDE_S,
    ) -> None:
        super().__init__(name, self._read, failed)
        self._consumer, self._topics, self._step, self._conclude = consumer, list(topics), step, conclude
        self._assigned, self._revoked, self._lost = assigned, revoked, lost
        self.rests = self.has_left = False
        self._reader, self._outside_s, self._patience_s, self._renew_at = name, outside_s, outside_s, math.inf

    def _read(self) -> None:
        is_in = False
        try:
            while not self.stopping.is_set():
                if is_in == self.rests:
                    is_in = not is_in
                    if is_in:
                        self._enter()
                    else:
                        self._consumer.unsubscribe()
                self._step()
                if is_in and time.monotonic() >= self._renew_at:
                    self._renew()
                self.has_left = not is_in and not self._consumer.assignment()
            self._conclude()
        except BaseException as error:
            self._failed(error)  # before it leaves the group, which takes a moment
        finally:
            self._consumer.close()

    def _enter(self) -> None:
        self._renew_at = time.monotonic() + self._patience_s
        self._consumer.subscribe(
            self._topics,
            on_assign=self._heard(self._assigned, is_inside=True),
            on_revoke=self._heard(self._revoked, is_inside=False),
            on_lost=self._heard(self._lost, is_inside=False),
        )

    def _heard(self, tell: OnPartitions, *, is_inside: bool) -> OnPartitions:
        """Each rebalance revokes all partitions and ends with an assignment, if an empty one."""

        def hear(client: Consumer, parts: list[TopicPartition]) -> None:
            if isinstance(self._consumer, RenewableConsumer) and client is not self._consumer.current:
                return  # one that was replaced, while another thread closes it
            tell(client, parts)
            self._patience_s = self._outside_s
            self._renew_at = math.inf if is_inside else time.monotonic() + self._patience_s

        return hear

    def _renew(self) -> None:
        waited_s, self._patience_s = self._patience_s, min(2 * self._patience_s, OUTSIDE_MAX_S)
        self._renew_at = time.monotonic() + self._patience_s
        if not isinstance(self._consumer, RenewableConsumer):
            return
        _log.warning("reader_outside_its_group reader=%s for_s=%g: reconnecting to Kafka", self._reader, waited_s)
        try:
            self._consumer.renew()
        except KafkaException as error:
            _log.warning("reader_not_renewed reader=%s why=%s", self._reader, error.args[0].name())
        else:
            self._enter()
