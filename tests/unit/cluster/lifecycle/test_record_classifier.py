"""Dispatched records become events: unreadable, dropped, run on the fast path, or claimed."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from quorate.cluster.engine.life.claimed_task import Record
from quorate.cluster.engine.life.events import RecordsArrived
from quorate.cluster.engine.life.fast_path_events import DeadLetter, Delivered, Disposal, Drop, Event, Undecodable
from quorate.cluster.engine.life.record_classifier import RecordClassifier
from quorate.cluster.engine.life.retry_record import with_claim_required
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.engine.tables.operator_rules import NO_RULES, OperatorRules
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.consensus import Claim, ClaimState
from quorate.executor import CheckTerms, Guarantee, Handler

pytestmark = pytest.mark.unit

ORIGIN = RecordOrigin(QueueId("h", "k", priority="low", lane="cpu-short"), "t.tasks", 0, 1)


class World:
    """A classifier, and the state that it reads. Tests change that state."""

    def __init__(self) -> None:
        self.origin, self.rules = ORIGIN, NO_RULES
        self.unwanted: set[int] = set()
        self.claimed: set[int] = set()
        self.claims: dict[int, Claim] = {}
        self.handlers: dict[str, Handler] = {}
        self.classifier = RecordClassifier(
            HandlerTerms(self.handlers), self.claimed, lambda: self.unwanted, lambda: self.rules
        )

    def events(
        self, *records: tuple[int, bytes], must_claim: bool = False, suspect_below: int = 0
    ) -> list[Event | RecordsArrived]:
        keys, values = [encode_key(key) for key, _ in records], [value for _, value in records]
        raw = RawRecords(self.origin, keys, values, range(len(records)), must_claim, suspect_below)
        return self.classifier.events(raw, self.claims)

    def sort(
        self, *records: tuple[int, bytes], must_claim: bool = False, suspect_below: int = 0
    ) -> tuple[list[int], list[Record]]:
        """Return the keys that take the fast path, and the records that are claimed."""
        short: list[int] = []
        claimed: list[Record] = []
        for event in self.events(*records, must_claim=must_claim, suspect_below=suspect_below):
            if isinstance(event, RecordsArrived):
                claimed += event.records
            elif isinstance(event, Delivered):
                assert len(event.columns.handlers) == len(event.keys) == len(event.offsets)
                short += event.keys
        return short, claimed

    def deliver(self, *records: tuple[int, bytes]) -> Delivered:
        (event,) = self.events(*records)
        assert isinstance(event, Delivered)
        return event

    def disposals(self, *handlers: str, submitted_ms: int = 5) -> Mapping[int, Disposal]:
        """Deliver one task of each handler, with keys from 1."""
        return self.deliver(*((key, task(each, submitted_ms)) for key, each in enumerate(handlers, 1))).disposals


def task(handler: str, submitted_ms: int = 5) -> bytes:
    return encode_envelope(Envelope(handler=handler, kind="k", arguments=b"a", submitted_ms=submitted_ms))


@pytest.fixture
def world() -> World:
    return World()


def test_plain_records_are_one_event_and_nothing_is_said_of_them(world: World) -> None:
    event = world.deliver((7, task("h")), (8, task("g")))
    assert (list(event.keys), list(event.columns.handlers)) == ([7, 8], ["h", "g"])
    assert event.disposals == {}


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [(encode_key(8), b"?", "magic"), (encode_key(8), b"", "magic"), (b"short", task("h"), "8 bytes")],
)
def test_a_record_that_is_no_task_is_told_apart_and_its_neighbours_are_delivered(
    world: World, key: bytes, value: bytes, reason: str
) -> None:
    keys = [encode_key(7), key, encode_key(9)]
    odd, good = world.classifier.events(RawRecords(ORIGIN, keys, [task("h"), value, task("g")], [10, 11, 12]), {})
    assert isinstance(odd, Undecodable)
    assert isinstance(good, Delivered)
    assert reason in odd.reason
    assert (odd.offset, odd.raw_key, odd.value) == (11, key, value)
    assert (list(good.keys), list(good.offsets), list(good.columns.handlers)) == ([7, 9], [10, 12], ["h", "g"])


def test_a_record_of_the_first_version_is_delivered_with_the_others(world: World) -> None:
    old = b"QT\x01\x94\xa1o\xc4\x01a\x00\x05"
    event = world.deliver((7, old), (8, task("h")))
    assert list(event.columns.handlers) == ["o", "h"]
    assert list(event.columns.kinds) == ["", "k"]


def test_what_was_submitted_before_a_purge_is_dropped_and_later_ones_run(world: World) -> None:
    world.rules = OperatorRules(purged_handlers={"h": 5})
    assert world.disposals("h", "g", submitted_ms=5) == {1: Drop()}
    assert world.disposals("h", "g", submitted_ms=6) == {}


def test_a_purged_lane_drops_whatever_handler(world: World) -> None:
    world.rules = OperatorRules(purged_lanes={"cpu-short": 5})
    assert world.disposals("h", "g") == {1: Drop(), 2: Drop()}


def declare(world: World, name: str, guarantee: Guarantee | None, *, check: bool = False) -> None:
    world.handlers[name] = Handler(name=name, guarantee=guarantee, check=CheckTerms() if check else None)


def test_tasks_of_a_handler_that_promises_more_are_claimed_and_their_neighbours_go_the_short_way(world: World) -> None:
    declare(world, "once", Guarantee.EXACTLY_ONCE, check=True)
    short, claimed = world.sort((7, task("h")), (8, task("once")), (9, task("h")))
    assert short == [7, 9]
    (record,) = claimed
    assert (record.task.key, record.offset, record.failed_attempt, record.origin) == (8, 1, 0, ORIGIN)
    assert record.terms.guarantee is Guarantee.EXACTLY_ONCE
    assert record.value == task("once")


def test_what_a_former_owner_may_have_begun_is_claimed_and_nothing_after_it(world: World) -> None:
    short, claimed = world.sort((7, task("h")), (8, task("h")), (9, task("h")), suspect_below=2)
    assert (short, [record.task.key for record in claimed]) == ([9], [7, 8])


@pytest.mark.parametrize("value", [task("h"), encode_envelope(Envelope(handler="h", arguments=b"", options={"a": 1}))])
def test_a_batch_that_must_be_claimed_is_claimed_without_counting_a_death(world: World, value: bytes) -> None:
    short, [record] = world.sort((7, value), must_claim=True)
    assert (short, record.task.key, record.deaths) == ([], 7, 0)


def test_discarded_tasks_are_marked_with_the_outcome_whatever_their_guarantee(world: World) -> None:
    declare(world, "h", Guarantee.AT_MOST_ONCE)
    [event] = world.classifier.discard(RawRecords(ORIGIN, [encode_key(7)], [task("h")], [0]), "expired")
    assert isinstance(event, Delivered)
    assert event.disposals == {7: Drop(outcome="expired")}


def test_a_record_of_a_claimed_key_is_claimed_even_when_it_is_purged(world: World) -> None:
    world.claimed.add(7)
    world.rules = OperatorRules(purged_handlers={"h": 5})
    short, claimed = world.sort((7, task("h")), (8, task("h")))
    assert (short, [record.task.key for record in claimed]) == ([8], [7])


def test_retries_and_copies_are_claimed_with_what_their_options_say(world: World) -> None:
    again = encode_envelope(Envelope(handler="h", arguments=b"", after=4, options={"node_deaths": 2}))
    held = with_claim_required(task("h"))
    short, claimed = world.sort((1, task("h")), (2, again), (3, held))
    assert short == [1]
    assert [(record.failed_attempt, record.deaths) for record in claimed] == [(4, 2), (0, 0)]


@pytest.mark.parametrize(
    ("after", "state", "disturbed", "released"),
    [
        (0, ClaimState.RELEASED, False, 5),
        (0, ClaimState.RELEASED, True, 4),
        (0, ClaimState.HELD, False, 4),
        (0, ClaimState.HELD, True, 3),
        (2, ClaimState.HELD, False, 0),
    ],
)
def test_a_key_with_a_ledger_entry_is_claimed_and_its_released_attempts_are_known(
    world: World, after: int, state: ClaimState, disturbed: bool, released: int
) -> None:
    world.claims[1] = Claim(1, after, 5, 9, state, disturbed)
    short, [record] = world.sort((1, task("h")), (2, task("h")))
    assert (short, record.last_harmless_attempt) == ([2], released)


def test_a_first_run_that_a_former_owner_may_have_started_counts_as_one_node_death(world: World) -> None:
    held = with_claim_required(task("h"))
    _, claimed = world.sort((1, task("h")), (2, held), suspect_below=2)
    assert [record.deaths for record in claimed] == [1, 0]


def test_the_death_of_an_owner_is_not_counted_twice_for_a_task_under_a_tenant_limit(world: World) -> None:
    """Such a task was claimed by the previous owner too, so the ledger already shows that death."""
    world.origin = ORIGIN._replace(queue=ORIGIN.queue._replace(tenant="acme"))
    assert world.sort((1, task("h")), suspect_below=1)[1][0].deaths == 1
    world.rules = OperatorRules(tenants={"h": 2})
    assert world.sort((1, task("h")), must_claim=True, suspect_below=1)[1][0].deaths == 0


def test_a_batch_stays_in_columns_despite_an_old_purge_or_the_cancellation_of_another_key(world: World) -> None:
    records = (7, task("h", 6)), (8, task("h", 7))
    usual = world.events(*records)
    world.rules, world.unwanted = OperatorRules(purged_handlers={"h": 5}, purged_lanes={"cpu-short": 5}), {9}
    assert world.events(*records) == usual
    assert world.deliver((6, task("h", 5)), *records).disposals == {6: Drop()}


def test_a_submit_may_have_asked_for_more_and_what_cannot_be_promised_is_buried(world: World) -> None:
    declare(world, "h", None, check=True)
    declare(world, "g", None)
    asked = {"guarantee": "exactly-once"}
    values = [encode_envelope(Envelope(handler=name, arguments=b"", options=asked)) for name in ("h", "g")]
    (record,) = world.sort((1, values[0]))[1]
    assert record.terms.guarantee is Guarantee.EXACTLY_ONCE
    disposal = world.deliver((2, values[1])).disposals[2]
    assert isinstance(disposal, DeadLetter)
    assert "needs a check" in disposal.reason


def test_an_unwanted_task_is_dropped_unless_its_claim_has_to_say_what_became_of_it(world: World) -> None:
    world.unwanted = {7, 8}
    assert world.deliver((7, task("h")), (9, task("h"))).disposals == {7: Drop()}
    declare(world, "once", Guarantee.EXACTLY_ONCE, check=True)
    short, claimed = world.sort((7, task("h")), (8, task("once")), (9, task("h")))
    assert (short, [record.task.key for record in claimed]) == ([7, 9], [8])


def test_an_unwanted_task_is_dropped_also_beside_one_that_is_claimed(world: World) -> None:
    world.unwanted = {8}
    again = encode_envelope(Envelope(handler="h", arguments=b"", after=4))
    short, claimed = world.events((7, again), (8, task("h")))
    assert isinstance(short, Delivered)
    assert short.disposals == {8: Drop()}
    assert isinstance(claimed, RecordsArrived)
