"""Builds the parts of dispatching that all executors of a node share. The package's docstring says what each does."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import count

from quorate.cluster.node.dispatch.commits import Commits
from quorate.cluster.node.dispatch.dependents import Dependents
from quorate.cluster.node.dispatch.feed import Feed, WorkerFeed
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import Instruction, Ledger, NodeState
from quorate.cluster.node.dispatch.loans.lender import Lender
from quorate.cluster.node.dispatch.loans.outgoing_loans import OutgoingLoans
from quorate.cluster.node.dispatch.loans.peer_offers import PeerOffers
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.parked import ParkedRecords
from quorate.cluster.node.dispatch.rereads import Rereads
from quorate.cluster.node.dispatch.shortlist import Shortlist
from quorate.cluster.node.dispatch.sweep.copies import Copies
from quorate.cluster.node.dispatch.sweep.copy_forward import CopyForward
from quorate.cluster.node.dispatch.sweep.record_actions import RecordActions
from quorate.cluster.node.dispatch.sweep.sweep import Sweep
from quorate.cluster.node.ordering.burst_closing import BurstClosing
from quorate.cluster.values.log.queues import UNREADABLE, QueueId


class DispatchParts:
    """The parts of one `TaskQueues`. That class describes the arguments.

    Attributes:
        counters: Event counts by name, to which all parts add.
        numbers: Yields the numbers of requests for loans and rereads.
        own: The feed of the node's own executor. Tasks that end without running are delivered through it too.
        workers: The feeds of the node's workers.
        newly_offered: The queues that other nodes have offered since the workers were last told, as an ordered set.
    """

    def __init__(self, ledger: Ledger, node: NodeState, *, cache_bytes: int, first_loan: int) -> None:
        self.ledger = ledger
        self.node = node
        self.counters: Counter[str] = Counter()
        self.numbers: Iterator[int] = count(first_loan)
        self.workers: list[WorkerFeed] = []
        self.newly_offered: dict[QueueId, None] = {}
        self._has_handlers = False

        self.index = index = Index(cache_bytes)
        self.offers = PeerOffers()
        self.parked = ParkedRecords(ledger, node)
        self.closing = BurstClosing()
        self.ordering = Ordering(index, self.closing, ledger, node)
        self.shortlist = Shortlist(index, node, lambda *arguments: self.own.holds.withholds(*arguments))
        self.outgoing = OutgoingLoans(index, ledger, node, self.shortlist)
        self.commits = Commits(index, self.parked, self.ordering, self.outgoing, ledger, node)
        self.copies = Copies(index, self.parked, self.ordering, self.instruct)
        self.copy_forward = CopyForward(index, self.copies, self.outgoing.is_busy, self.counters)
        self.own: Feed = Feed(self, ledger, node)

        delivery = self.own.delivery
        self.dependents = Dependents(index, delivery, self.copies, ledger, node, self.instruct)
        self.lender = Lender(self.outgoing, self.ordering, delivery, node, self.counters, self.instruct)
        actions = RecordActions(
            index=index,
            parked=self.parked,
            ordering=self.ordering,
            delivery=delivery,
            copies=self.copies,
            copy_forward=self.copy_forward,
            ledger=ledger,
            node=node,
            is_busy=self.outgoing.is_busy,
            counters=self.counters,
            instruct=self.instruct,
        )
        self.sweep = Sweep(
            index=index,
            ordering=self.ordering,
            actions=actions,
            copies=self.copies,
            copy_forward=self.copy_forward,
            node=node,
            counters=self.counters,
        )
        self.rereads = Rereads(index, self.sweep, self.copies, self.numbers)

    def instruct(self, instruction: Instruction) -> None:
        """Add an instruction to those that the current call of `TaskQueues` returns."""
        self.own.instruct(instruction)

    def spread_woken(self) -> None:
        """Tell the node's own feed and the shortlist of the queues that may have become able to start."""
        own, had_handlers, self._has_handlers = self.own.rounds, self._has_handlers, bool(self.node.handlers)
        if self._has_handlers and not had_handlers:
            own.wake([*(queue for group in self.index.queues.values() for queue in group), *self.offers.queues()])
        if self.index.has_woken:
            woken = self.index.take_woken()
            self.shortlist.wake(woken)
            own.wake(woken if self._has_handlers else {UNREADABLE}.intersection(woken))
        if self.offers.has_woken:
            woken = self.offers.take_woken()
            own.wake(woken if self._has_handlers else ())
            self.newly_offered |= dict.fromkeys(woken if self.workers else ())
