"""Dispatched records are unreadable, dropped, run without a claim, or claimed."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from quorate.cluster.node.lifecycle.events import RecordsArrived
from quorate.cluster.node.lifecycle.live_task import Disposal, Record
from quorate.cluster.node.lifecycle.record_classifier import PURGED, RecordClassifier, Undecodable
from quorate.cluster.node.lifecycle.suspects import Interruption, clearance_of
from quorate.cluster.node.lifecycle.terms import HandlerTerms
from quorate.cluster.node.limits.operator_rules import NO_RULES, OperatorRules
from quorate.cluster.node.retries.retry_record import Suspicion, with_claim_required
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.consensus import Claim, ClaimState, Outcome, SessionView
from quorate.executor import CheckTerms, Guarantee, Handler

ORIGIN = RecordOrigin(QueueId("h", "k", priority="low", lane="cpu-short"), "t.tasks", 0, 1)
OPEN, CLOSED = 8, 9


class World:
    """A classifier, and the state that it reads. Tests change that state."""

    def __init__(self) -> None:
        self.origin, self.rules = ORIGIN, NO_RULES
        self.claims: dict[int, Claim] = {}
        self.cleared: set[str] = set()
        self.handlers: dict[str, Handler] = {}
        self.classifier = RecordClassifier(HandlerTerms(self.handlers), self, lambda: self.rules)

    def sessions(self) -> list[SessionView]:
        return [
            SessionView(number=OPEN, node="a", open=True, renewals=1, claims=1),
            SessionView(number=CLOSED, node="b", open=False, renewals=1, claims=1, claims_at_close=30),
        ]

    def binding(self, value: str) -> object:
        return value if value in self.cleared else None

    def records(self, *records: tuple[int, bytes], must_claim: bool = False, suspect_below: int = 0) -> list[Record]:
        keys, values = [encode_key(key) for key, _ in records], [value for _, value in records]
        raw = RawRecords(self.origin, keys, values, range(len(records)), must_claim, suspect_below)
        [event] = self.classifier.events(raw, self.claims)
        return list(event.records)

    def sort(self, *records: tuple[int, bytes], **options: int) -> tuple[list[int], list[Record]]:
        """Return the keys that need no claim, and the records that do."""
        found = self.records(*records, **options)
        return [one.task.key for one in found if not one.needs_claim], [one for one in found if one.needs_claim]

    def disposals(self, *handlers: str, submitted_ms: int = 5) -> Mapping[int, Disposal]:
        """Deliver one task of each handler, with keys from 1."""
        found = self.records(*((key, task(each, submitted_ms)) for key, each in enumerate(handlers, 1)))
        return {one.task.key: one.disposal for one in found if one.disposal}


def task(handler: str, submitted_ms: int = 5) -> bytes:
    return encode_envelope(Envelope(handler=handler, kind="k", arguments=b"a", submitted_ms=submitted_ms))


@pytest.fixture
def world() -> World:
    return World()


def test_a_batch_is_decoded_to_the_same_records_in_bulk_and_one_by_one(world: World) -> None:
    declare(world, "g", Guarantee.AT_MOST_ONCE)
    in_bulk = world.records((7, task("h")), (8, task("g")))
    assert [(one.task.key, one.task.handler, one.needs_claim) for one in in_bulk] == [(7, "h", False), (8, "g", True)]
    assert world.records((7, task("h")), (8, task("g")), (9, with_claim_required(task("h"))))[:2] == in_bulk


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
    assert isinstance(good, RecordsArrived)
    assert reason in odd.reason
    assert (odd.offset, odd.raw_key, odd.value) == (11, key, value)
    assert [(one.task.key, one.offset, one.task.handler) for one in good.records] == [(7, 10, "h"), (9, 12, "g")]


def test_a_record_of_the_first_version_is_delivered_with_the_others(world: World) -> None:
    old = b"QT\x01\x94\xa1o\xc4\x01a\x00\x05"
    found = world.records((7, old), (8, task("h")))
    assert [(one.task.handler, one.task.kind) for one in found] == [("o", ""), ("h", "k")]


def test_what_was_submitted_before_a_purge_is_dropped_and_later_ones_run(world: World) -> None:
    world.rules = OperatorRules(purged_handlers={"h": 5})
    assert world.disposals("h", "g", submitted_ms=5) == {1: PURGED}
    assert world.disposals("h", "g", submitted_ms=6) == {}


def test_a_purged_lane_drops_whatever_handler(world: World) -> None:
    world.rules = OperatorRules(purged_lanes={"cpu-short": 5})
    assert world.disposals("h", "g") == {1: PURGED, 2: PURGED}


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
def test_a_batch_that_must_be_claimed_is_claimed(world: World, value: bytes) -> None:
    short, [record] = world.sort((7, value), must_claim=True)
    assert (short, record.task.key) == ([], 7)


def test_discarded_tasks_are_marked_with_the_outcome_whatever_their_guarantee(world: World) -> None:
    declare(world, "h", Guarantee.AT_MOST_ONCE)
    [event] = world.classifier.discard(RawRecords(ORIGIN, [encode_key(7)], [task("h")], [0]), "expired")
    assert [(one.disposal, one.needs_claim) for one in event.records] == [(Disposal(Outcome.EXPIRED), False)]


def test_retries_and_copies_are_claimed_with_what_their_options_say(world: World) -> None:
    again = encode_envelope(Envelope(handler="h", arguments=b"", after=4, options={"node_deaths": 2}))
    held = with_claim_required(task("h"))
    short, claimed = world.sort((1, task("h")), (2, again), (3, held))
    assert short == [1]
    assert [(record.failed_attempt, record.suspicion) for record in claimed] == [(4, Suspicion(2, 1)), (0, Suspicion())]


@pytest.mark.parametrize(
    ("after", "session", "state", "disturbed", "expected"),
    [
        (0, CLOSED, ClaimState.RELEASED, False, Interruption()),
        (0, CLOSED, ClaimState.RELEASED, True, Interruption(1)),
        (0, CLOSED, ClaimState.HELD, False, Interruption(1, 30)),
        (0, CLOSED, ClaimState.HELD, True, Interruption(2, 30)),
        (0, OPEN, ClaimState.HELD, False, Interruption()),
        (2, CLOSED, ClaimState.HELD, False, Interruption()),
    ],
)
def test_a_key_with_a_claim_is_claimed_and_only_the_recorded_deaths_are_counted(
    world: World, after: int, session: int, state: ClaimState, disturbed: bool, expected: Interruption
) -> None:
    world.claims[1] = Claim(1, after, 5, session, state, disturbed)
    short, [record] = world.sort((1, task("h")), (2, task("h")), suspect_below=1)  # its former owner has died too
    assert (short, record.suspicion, record.interruption) == ([2], Suspicion(), expected)


def test_a_suspect_was_cleared_only_if_the_ledger_says_so_for_the_interrupted_attempt(world: World) -> None:
    suspect = encode_envelope(Envelope(handler="h", arguments=b"", after=3, options={"node_deaths": 2}))
    world.claims[1], world.cleared = Claim(1, 3, 5, CLOSED, ClaimState.HELD, True), {clearance_of(1, 4)}
    assert world.records((1, suspect))[0].interruption == Interruption(1, 30)
    world.cleared.add(clearance_of(1, 5))
    assert world.records((1, suspect))[0].interruption == Interruption(1, 30, was_cleared=True)


def test_only_recorded_crashes_and_failed_batches_are_setbacks(world: World) -> None:
    failures = {"": 1, "Exception": 2, "executor.errors.TaskDied": 1, "executor.errors.BatchFailed": 1}
    retry = encode_envelope(Envelope(handler="h", arguments=b"", after=9, options={"failures": failures}))
    [record] = world.records((1, retry))
    assert (record.task.setbacks, record.task.answered) == (2, 3)


def test_a_submit_may_have_asked_for_more_and_what_cannot_be_promised_is_buried(world: World) -> None:
    declare(world, "h", None, check=True)
    declare(world, "g", None)
    asked = {"guarantee": "exactly-once"}
    values = [encode_envelope(Envelope(handler=name, arguments=b"", options=asked)) for name in ("h", "g")]
    (record,) = world.sort((1, values[0]))[1]
    assert record.terms.guarantee is Guarantee.EXACTLY_ONCE
    [record] = world.records((2, values[1]))
    assert (record.disposal.outcome, record.needs_claim) == (Outcome.DEAD, True)
    assert "needs a check" in record.disposal.reason


def batch_of(key: int, value: bytes | None = None, **options: object) -> tuple[RawRecords, dict[int, Claim]]:
    origin = ORIGIN._replace(queue=ORIGIN.queue._replace(tenant=f"t{key}"), partition=key)
    return RawRecords(origin, [encode_key(key)], [value or task("h")], [10 * key], stored_s=key, **options), {}


def test_similar_batches_share_an_event_and_keep_their_origins() -> None:
    classifier, batches = World().classifier, [batch_of(1), batch_of(2), batch_of(3, must_claim=True)]
    joined, claimed = classifier.events_of(batches)
    assert [*joined.records, *claimed.records] == [classifier.events(*each)[0].records[0] for each in batches]


@pytest.mark.parametrize("odd", [batch_of(2, b"damaged"), batch_of(2, suspect_below=21), batch_of(4)])
def test_a_batch_that_needs_its_own_look_gets_it_among_others(odd) -> None:
    world, batches = World(), [batch_of(1), odd, batch_of(3)]
    world.rules = OperatorRules(purged_tenants={"t4": 10**13})
    expected = [event for each in batches for event in world.classifier.events(*each)]
    assert world.classifier.events_of(batches) == expected
