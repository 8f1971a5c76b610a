"""A burst stays open until a dispatcher is about to start its task."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest

from quorate import Limit
from quorate.cluster.node.dispatch.instructions import Deliver, Instruction, Propose, RequestPermits, Send
from quorate.cluster.node.dispatch.loans.loan_messages import Ask, Loan, decode_message
from quorate.cluster.node.ordering import bursts
from quorate.cluster.values.formats.envelope import ORDER, REVISION, Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from tests.dispatch.one_node import OneNode, only
from tests.unit.cluster.dispatch import test_bursts, test_permits

QUEUE = QueueId("a", ordered=True)
TENANTS = pytest.mark.parametrize("tenants", [1, 20])


class Editor(OneNode):
    """A node with a table of bursts. Documents are numbered from 1."""

    def __init__(self, *limits: Limit, tenants: int = 1) -> None:
        self.table = test_bursts.Ledger()
        super().__init__(orders=self.table.orders)
        self.state.limits_by_handler["a"], self._tenants = list(limits), tenants
        self._permits = test_permits.Ledger(self.state.permits.account.table)
        self.started: list[Deliver] = []

    def edit(self, documents: Iterable[int]) -> list[int]:
        keys = []
        for document in documents:
            key, revision, *_ = self.table.join(document)
            options: Any = {ORDER: document, REVISION: revision}
            queue = QUEUE._replace(tenant=f"t{document % self._tenants}")
            value = encode_envelope(Envelope(handler="a", arguments=b"", submitted_ms=0, options=options))
            self.append([(encode_key(key), header_of(queue) + value)])
            self.table.apply(bursts.confirm([(key, revision, 0)]))
            keys.append(key)
        return keys

    @property
    def closed(self) -> int:
        return sum(burst.is_closed for _, burst in self.table.table.items())

    @property
    def running(self) -> int:
        return sum(len(each.records.offsets) for each in self.started)

    def work(self, slots: int, rounds: int = 30, *, is_committing: bool = True) -> list[Instruction]:
        """Take turns in which started tasks keep their slots. A command is committed at the end of its turn."""
        found: list[Instruction] = []
        for _ in range(rounds):
            self.now += 0.06
            out = self.dispatch(slots - self.running)
            out += self.answer_rereads(self.queues.turn(*self.time, is_connected=True))
            for proposal in only(Propose, out) if is_committing else ():
                self.table.apply(proposal.command)
            for number, command in only(RequestPermits, out):
                out += self.queues.own.permits_answered(number, self._permits.apply(command), self.now)
            self.started += only(Deliver, out)
            found += out
        return found

    def finish(self, keys: list[int]) -> None:
        self.ledger.mark(*keys)
        for key in keys:
            self.table.execute(key)
        while self.started:
            records = self.started.pop().records
            self.queues.own.complete(records.origin, records.offsets)


@TENANTS
def test_only_the_bursts_that_have_a_free_slot_are_closed(tenants: int) -> None:
    node = Editor(tenants=tenants)
    node.edit(range(1, 21))
    node.work(slots=3)
    assert (node.running, node.closed) == (3, 3)


@TENANTS
@pytest.mark.parametrize("rate", [1, 5])
def test_tasks_that_wait_for_a_limit_keep_merging(tenants: int, rate: int) -> None:
    node = Editor(Limit("search", rate=rate, per="hour"), tenants=tenants)
    first = node.edit(range(1, 21))
    node.work(slots=50)
    assert node.running == len(set(node.edit(range(1, 21))) - set(first)) == rate


def test_a_tenants_limit_bounds_only_its_own_closed_bursts() -> None:
    node = Editor(Limit("search", rate=2, per="hour", scope="tenant"), tenants=4)
    node.edit(range(1, 21))
    node.work(slots=50)
    assert (node.running, node.closed) == (8, 8)


@TENANTS
def test_a_slow_ledger_causes_no_further_closing_and_no_busy_loop(tenants: int) -> None:
    node = Editor(Limit("search", rate=2, per="hour"), tenants=tenants)
    node.edit(range(1, 21))
    proposals = only(Propose, node.work(slots=50, is_committing=False))
    assert len({key for each in proposals for _, key, _ in each.command[2]}) == 2
    assert node.queues.wait_s(node.now, 1.0, True) > 0
    node.work(slots=50)
    assert (node.running, node.closed) == (2, 2)


@pytest.mark.parametrize("tenants", [1, 2, 300])
def test_all_free_slots_are_filled_after_one_round_trip(tenants: int) -> None:
    node = Editor(tenants=tenants)
    node.edit(range(1, 301))
    node.work(slots=200, rounds=3)
    assert (node.running, node.closed) == (200, 200)


def test_a_burst_whose_predecessor_has_finished_stays_open_until_a_slot_is_free() -> None:
    node = Editor()
    first = node.edit([1])
    node.work(slots=1)
    second = node.edit([1])
    node.work(slots=2)
    node.finish(first)
    node.work(slots=0)
    assert node.edit([1]) == second
    node.work(slots=1)
    assert (node.running, node.closed) == (1, 2)


@pytest.mark.parametrize("event", ["edited", "cancelled"])
def test_a_closing_that_fails_frees_its_slot(event: str) -> None:
    node = Editor()
    key, _ = node.edit([1, 2])
    node.work(slots=1, rounds=1, is_committing=False)
    if event == "edited":
        node.edit([1])
    else:
        node.table.apply(bursts.cancel([key]))
        node.ledger.mark(key)
    node.work(slots=1, rounds=5)
    assert (node.running, node.closed) == (1, 1)


@pytest.mark.parametrize("is_committing", [True, False])
def test_a_borrower_is_answered_when_the_bursts_that_it_asked_for_are_closed(is_committing: bool) -> None:
    node = Editor()
    node.edit(range(1, 21))
    out = node.receive(Ask(1, QUEUE._replace(tenant="t0"), 3)) + node.work(0, rounds=6, is_committing=is_committing)
    [loan] = only(Loan, [decode_message(each.data) for each in only(Send, out)])
    assert len(loan.offsets) == node.closed == 3 * is_committing
