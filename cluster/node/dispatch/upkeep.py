"""Does the periodic work of dispatching in the right order, and says when it is next due."""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster.node.dispatch.dispatch_parts import DispatchParts
from quorate.cluster.node.dispatch.instructions import Instruction
from quorate.cluster.node.dispatch.loans.outgoing_loans import OFFER_INTERVAL_S
from quorate.cluster.node.dispatch.review.review import Review


class Upkeep:
    """Each part knows whether its own work is due, so `turn` may be called at any time."""

    def __init__(self, parts: DispatchParts, review: Review) -> None:
        self._parts = parts
        self._review = review

    def wait_s(self, now: float, longest_s: float, may_dispatch: bool) -> float:
        """Return how long the caller may sleep before the next turn, if no event arrives."""
        parts = self._parts
        has_news = parts.index.has_woken or parts.offers.has_woken or parts.newly_offered
        if self._review.is_under_way or has_news:
            return 0.0
        if parts.commits.is_handing_over or parts.outgoing.is_settling:
            longest_s = min(longest_s, OFFER_INTERVAL_S)
        polls = parts.parked.next_poll_s, parts.ordering.next_poll_s, parts.dependents.next_poll_s
        due_times = *polls, parts.outgoing.next_offer_s, parts.shortlist.due_s if parts.workers else None
        longest_s = min([longest_s, *(max(0.0, due - now) for due in due_times if due is not None)])
        return parts.own.wait_s(now, longest_s, may_dispatch)

    def turn(self, now: float, wall_ms: int, *, is_connected: bool) -> None:
        """Take in what the ledger and the clock have changed, and then act on the queues as they are after that."""
        parts = self._parts
        parts.own.follow_session(now, wall_ms)
        parts.shortlist.maintain(bool(parts.workers or parts.node.peers()))
        self._poll(now, wall_ms, is_connected=is_connected)
        self._review.advance(now, wall_ms, is_connected=is_connected)
        # Polls and the review wake queues, and a queue is offered only once it has been collected.
        parts.own.rounds.collect_woken()
        self._send(now, wall_ms, is_connected=is_connected)

    def _poll(self, now: float, wall_ms: int, *, is_connected: bool) -> None:
        """End the waits for the ledger, for deadlines and for other nodes that are over."""
        parts = self._parts
        parts.own.delivery.unpark(now)
        self._instruct(parts.ordering.poll(now))
        parts.dependents.poll(now, wall_ms)
        # Postponed requests wait for bursts to close, which `ordering` has just looked up.
        parts.lender.answer_postponed(now, wall_ms, is_connected=is_connected)
        parts.own.poll(now, wall_ms)
        parts.offers.expire(now)
        parts.outgoing.settle(now)

    def _send(self, now: float, wall_ms: int, *, is_connected: bool) -> None:
        """Send the requests and reports that are due to the ledger, to Kafka and to other nodes."""
        parts = self._parts
        # Choose the offers first. Withholding a tenant's queue takes a place in a limit's line, which the permit
        # request carries. It also makes room for the tenants in the overflow, which the rereads then fetch.
        offers = parts.outgoing.offer(now, wall_ms, may_lend=is_connected)
        parts.own.send(now, wall_ms)
        self._instruct(parts.commits.progress(now))
        self._instruct(parts.rereads.plan(now, may_sweep=is_connected and parts.own.delivery.has_room))
        self._instruct(offers)

    def _instruct(self, instructions: Iterable[Instruction]) -> None:
        for instruction in instructions:
            self._parts.instruct(instruction)
