"""Named limits: their declaration, the replicated table, and one node's dispatching."""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate import HandlerError, Limit, Refused, handler
from quorate.cluster.node.dispatch.instructions import Deliver, RequestPermits
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.members.node_news import NodeNews, decode_news, encode_news
from quorate.cluster.node.permits import permits_table
from quorate.cluster.node.permits.account import Account, Take
from quorate.cluster.node.permits.needs import needs_of
from quorate.cluster.node.permits.permits_table import OPCODE, PermitsTable
from quorate.cluster.node.permits.usage import WINDOW_SLOTS, Usage, expiry_of
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.executor import Handler, Task
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.running.remote_workers import wire
from quorate.testing import MemoryClient, run
from tests.dispatch.one_node import OneNode, only

TOKENS = Limit("permits-tokens", rate=10, per="minute", weighted=True)
RATE, POOL, NOW_MS = "60:rate", "0:pool", 1_000_000
A = QueueId("a")


@handler(limits=[TOKENS])
def permits_spend() -> int:
    return 1


@pytest.mark.parametrize(
    ("name", "options", "said"),
    [
        ("a/b", {"concurrency": 1}, "letters, digits"),
        ("a", {}, "either concurrency or rate"),
        ("a", {"concurrency": 1, "rate": 1, "per": "day"}, "declare two limits"),
        ("a", {"rate": 1.5, "per": "day"}, "expected an integer"),
        ("a", {"rate": 1}, "second, minute, hour, day"),
        ("a", {"concurrency": 1, "per": "day"}, "only to a rate"),
        ("a", {"concurrency": 1, "scope": "user"}, "cluster, node, tenant"),
    ],
)
def test_an_invalid_limit_is_refused(name: str, options: Any, said: str) -> None:
    with pytest.raises(HandlerError, match=said):
        Limit(name, **options)


@pytest.mark.parametrize(
    ("limits", "said"),
    [
        (TOKENS, "a list of Limit"),
        (["tokens"], "a list of Limit"),
        ([TOKENS, TOKENS], "two limits named"),
        ([Limit(TOKENS.name, concurrency=1)], "'permits_spend' and 'other' define the limit"),
    ],
)
def test_invalid_limits_of_a_handler_are_refused(limits: Any, said: str) -> None:
    with pytest.raises(HandlerError, match=said):
        handler(name="other", limits=limits)(lambda: None)


def test_limits_reach_the_node_from_every_kind_of_worker_and_the_other_nodes() -> None:
    limits = TOKENS, Limit("gpu", concurrency=1, scope="node")
    declared = Handler(name="a", limits=limits)
    terms = pb.HandlerTerms(name="a", limits=[pb.LimitTerms(**asdict(limit)) for limit in limits])
    [remote] = wire.read_handlers(pb.WorkerHello(slots=1, handlers=[terms]))
    assert remote.limits == Handler.from_fields(declared.to_fields()).limits == limits
    assert decode_news(encode_news(NodeNews(limits={"a": limits}))).limits == {"a": list(limits)}
    assert decode_news(b"{}").limits is None


def test_the_memory_client_refuses_a_cost_that_could_never_fit() -> None:
    with MemoryClient(at_once=True) as client:
        assert client.options(cost=10).submit(permits_spend).result() == 1
        with pytest.raises(Refused, match="could never start"):
            client.options(cost=11).submit(permits_spend)


class Ledger:
    """A table whose sessions are open until they are in `closed`."""

    def __init__(self, table: PermitsTable | None = None) -> None:
        self.table, self.closed, self.now_ms = table or PermitsTable(), set(), NOW_MS
        self._numbers = Counter()

    def apply(self, command: list[Any]) -> list[int]:
        context = SimpleNamespace(sessions=SimpleNamespace(open=lambda session: session not in self.closed))
        return self.table.apply(msgpack.unpackb(msgpack.packb(command)), context)

    def send(self, session: int, updates: Any = (), takes: Any = ()) -> list[int]:
        self._numbers[session] += 1
        return self.apply([OPCODE, session, self._numbers[session], self.now_ms, updates, takes])

    def take(self, session: int, costs: list[int], *subjects: str, waiter: int = 99) -> int:
        return self.send(session, takes=[[waiter, [[subject, 10, True] for subject in subjects], costs]])[0]


def test_a_task_gets_all_of_its_limits_or_none() -> None:
    ledger = Ledger()
    assert ledger.take(1, [6], POOL) == 1
    assert ledger.take(2, [3, 3, 1], RATE, POOL) == 1
    assert (ledger.table.usage(RATE).held, ledger.table.usage(POOL).held) == ({2: 3}, {1: 6, 2: 3})


def test_a_repeated_or_late_command_takes_effect_once() -> None:
    ledger, take = Ledger(), [OPCODE, 1, 1, NOW_MS, [], [[0, [[POOL, 10, True]], [6]]]]
    assert ledger.apply(take) == ledger.apply(take) == [1]
    ledger.apply([OPCODE, 1, 2, NOW_MS, [[POOL, 0, [], []]], []])
    ledger.apply(take)
    assert ledger.table.usage(POOL).used(NOW_MS) == 0


def test_a_place_reserves_its_units_against_later_waiters_only() -> None:
    ledger = Ledger()
    ledger.send(1, [[POOL, 0, [], [[20, 9]]]])
    assert (ledger.take(2, [2], POOL), ledger.take(2, [2], POOL, waiter=21)) == (0, 0)
    assert (ledger.take(2, [1], POOL, waiter=19), ledger.take(1, [9], POOL, waiter=20)) == (1, 1)
    assert not ledger.table.usage(POOL).line


def test_a_closed_session_frees_its_concurrency_and_spends_its_rate() -> None:
    ledger = Ledger()
    ledger.take(1, [10], RATE, POOL)
    ledger.closed.add(1)
    assert (ledger.take(1, [1], POOL), ledger.take(2, [10], POOL), ledger.take(2, [1], RATE)) == (0, 1, 0)
    ledger.now_ms += 61_000
    assert ledger.take(2, [10], RATE) == 1


def test_units_from_a_clock_that_is_years_ahead_do_not_block_the_limit() -> None:
    ledger = Ledger()
    ledger.send(1, [[RATE, 0, [[NOW_MS + 10**11, 10]], []]])
    assert ledger.take(2, [10], RATE) == 1


def test_a_full_table_admits_new_subjects_once_others_are_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(permits_table, "SUBJECTS_MAX", 3)
    ledger = Ledger()
    ledger.send(1, [[f"{RATE}/{tenant}", 0, [[NOW_MS + 60_000, 1]], []] for tenant in range(3)])
    assert ledger.take(1, [1], POOL) == 0
    ledger.now_ms += 60_000
    ledger.send(1)
    assert ledger.take(1, [1], POOL) == 1


def test_a_snapshot_has_everything() -> None:
    ledger, copy = Ledger(), Ledger()
    assert ledger.table.is_unused
    ledger.send(1, [[RATE, 2, [[NOW_MS + 5, 3]], [[7, 4]]]], [[0, [[POOL, 10, False]], [1]]])
    pieces = ledger.table.freeze()
    ledger.closed = copy.closed = {1}
    ledger.send(2)
    copy.table.load(list(pieces), copy.table.version)
    assert copy.table.usage(RATE).free(10, NOW_MS) == 1
    copy.send(2)
    assert list(copy.table.freeze()) == list(ledger.table.freeze())


@given(st.lists(st.tuples(st.integers(0, 3000), st.integers(1, 9)), max_size=200))
def test_a_window_counts_what_a_list_of_all_starts_counts_and_stays_small(starts: list[tuple[int, int]]) -> None:
    usage, spent, now_ms = Usage(), [], NOW_MS
    for gap_ms, units in starts:
        now_ms += gap_ms
        usage = usage.with_spent(expiry_of(now_ms, 60_000), units, 60_000, now_ms)
        spent.append((now_ms, units))
        least, most = (sum(units for at_ms, units in spent if at_ms >= now_ms - age) for age in (60_000, 61_000))
        assert least <= usage.used(now_ms) <= most
        assert len(usage.window) <= 2 * (WINDOW_SLOTS + 2)


def granted(node: OneNode, slots: int) -> list[Deliver]:
    """Dispatch once, and answer the node's commands from its own table."""
    found, ledger = node.dispatch(slots), Ledger(node.state.permits.account.table)
    while requests := only(RequestPermits, node.answer_rereads(node.queues.turn(*node.time, is_connected=True))):
        [(number, command)] = requests
        assert len(msgpack.packb(command)) < 50_000
        found += node.queues.own.permits_answered(number, ledger.apply(command), node.now)
    return only(Deliver, found)


def limited_node(*limits: Limit) -> OneNode:
    node = OneNode(cache_bytes=1 << 30)
    node.state.limits_by_handler["a"] = list(limits)
    return node


def test_a_task_that_costs_more_than_a_lowered_limit_uses_all_of_it() -> None:
    node = limited_node(TOKENS)
    node.state.rules = OperatorRules(limit_sizes={("limit:permits-tokens", ""): 4})
    node.submit(A, 2, cost=9)
    assert [each.records.offsets for each in granted(node, 5) + granted(node, 5)] == [[0]]


def test_a_permit_is_valid_for_one_run_in_its_own_session() -> None:
    node = limited_node(Limit("pool", concurrency=2))
    node.submit(A, 2)
    granted(node, 2)
    permits = node.state.permits
    first, second = (Task(key, key, 1, "a", b"", lease=1) for key in (1, 2))
    assert node.state.permits.needs_lease(1)
    assert (permits.may_start(first), permits.may_start(first._replace(lease=2))) == (True, False)
    permits.ran([(1, 0.0)], 0)
    assert (permits.may_start(first), permits.may_start(second)) == (False, True)
    node.ledger.session = 2
    node.run(0.1)
    assert not permits.may_start(second._replace(lease=0))


def test_a_refund_survives_a_snapshot() -> None:
    ledger, restored, expiry_ms = Ledger(), PermitsTable(), expiry_of(NOW_MS, 60_000)
    ledger.apply([OPCODE, 1, 1, NOW_MS, [[RATE, 0, [[expiry_ms, 9]], []]], []])
    ledger.apply([OPCODE, 1, 2, NOW_MS, [[RATE, 0, [[expiry_ms, -4], [expiry_ms + 1, -7]], []]], []])
    restored.load(list(ledger.table.freeze()), 1)
    assert restored.usage(RATE).used(NOW_MS) == 5
    assert list(restored.freeze()) == list(ledger.table.freeze())


@pytest.mark.parametrize(("real", "used"), [(2, 2), (9, 9), (99, 10)])
def test_a_cost_is_corrected_after_it_was_spent(real: int, used: int) -> None:
    node = limited_node(TOKENS)
    node.submit(A, cost=6)
    granted(node, 1)
    node.state.permits.ran([(1, 0.0)], node.time[1])
    granted(node, 0)
    node.state.permits.correct(1, real, now_ms=node.time[1])
    granted(node, 0)
    assert node.state.permits.account.table.usage("60:limit:permits-tokens").used(node.time[1]) == used


@pytest.mark.parametrize("is_seen_running", [True, False])
@pytest.mark.parametrize("run_s", [30.0, 64.0])
def test_a_surcharge_counts_for_a_whole_period_from_the_end_of_the_run(run_s: float, is_seen_running: bool) -> None:
    node = limited_node(TOKENS)
    permits = node.state.permits
    node.submit(A, cost=1)
    granted(node, 1)
    node.now += 4.0
    granted(node, 0)
    if is_seen_running:
        permits.running([SimpleNamespace(key=1, handler="a", running_s=4.0)], node.time[1])  # type: ignore[list-item]
    for _ in range(int(run_s) - 4):
        node.now += 1.0
        granted(node, 0)
    permits.correct(1, 10, now_ms=node.time[1])
    permits.ran([(1, run_s)], node.time[1])
    granted(node, 0)
    usage = permits.account.table.usage("60:limit:permits-tokens")
    assert [usage.used(node.time[1] + later_ms) for later_ms in (59_000, 62_000)] == [9, 0]


@pytest.mark.parametrize(("cost", "error"), [(1.5, TypeError), (True, TypeError), ("3", TypeError), (-1, ValueError)])
def test_an_invalid_correction_fails_in_the_handler(cost: Any, error: type[Exception]) -> None:
    assert run(lambda context: context.correct_cost(0)).cost == 0
    with pytest.raises(error, match="correct_cost: cost is"):
        run(lambda context: context.correct_cost(cost))


def test_a_full_shared_limit_has_one_place_however_many_tenants_wait() -> None:
    node = limited_node(TOKENS, Limit("calls", rate=1, per="day", scope="tenant"))
    for tenant in range(300):
        node.submit(A._replace(tenant=f"t{tenant}"))
    assert len(granted(node, 1000) + granted(node, 1000)) == 10
    assert len(node.state.permits.account.table.usage("60:limit:permits-tokens").line) == 1
    assert node.queues.own.waiting() == {("a", ""): 1}, "no pool grows for them"


def test_the_requests_of_many_tenants_are_split_into_commands_that_the_ledger_accepts() -> None:
    node = limited_node(*(Limit(letter * 100, concurrency=1, scope="tenant") for letter in "abcdefgh"))
    for tenant in range(300):
        node.submit(A._replace(tenant=f"t{tenant}"), 2)
    assert len(granted(node, 1000)) == 300


@pytest.mark.parametrize("concurrency", [1, 4, 8])
def test_the_priorities_share_a_full_limit_as_they_share_the_workers(concurrency: int) -> None:
    node = limited_node(Limit("pool", concurrency=concurrency))
    for priority in ("high", "low"):
        node.submit(A._replace(priority=priority), 400)
    running, started = [], Counter()
    for _ in range(300):
        for records in (each.records for each in granted(node, 20)):
            running += [(records.origin, [offset]) for offset in records.offsets]
            started[records.origin.queue.priority] += len(records.offsets)
        if running:
            node.queues.own.complete(*running.pop(0))
    assert 0.08 < started["low"] / started.total() < 0.15


def test_a_take_leaves_no_place_behind_even_if_it_is_sent_before_that_place() -> None:
    ledger = Ledger()
    account, [need] = Account(ledger.table), needs_of("a", "", [TOKENS], OperatorRules(), "")
    account.open(1)
    for number in range(1000):
        account.set_place(f"0:other/{number}", number + 2, 1)
    account.set_place(need.subject, 1, 5)
    account.request(Take(None, [5], [need], waiter=1))
    while sent := account.next_command(0.0, NOW_MS):
        account.answered(sent[0], ledger.apply(sent[1]), 0.0)
    assert ledger.table.usage(need.subject)[:3] == ({1: 5}, (), {})


def test_records_with_invalid_keys_return_their_units() -> None:
    node = limited_node(Limit("pool", concurrency=5))
    value = header_of(A) + encode_envelope(Envelope(handler="a", arguments=b"", submitted_ms=0))
    node.append([(b"one", value), (b"other", value)])
    for _ in range(10):
        for delivered in granted(node, 5):
            node.queues.own.complete(delivered.records.origin, delivered.records.offsets)
        node.now += 1
    assert node.queues.open_offsets("", "") == {}
    assert (len(node.state.permits), node.state.permits.account.table.sessions()) == (0, [])
