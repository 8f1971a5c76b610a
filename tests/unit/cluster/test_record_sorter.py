"""Records become events: what is no task, what has run, what operators stopped, what lies in the wrong lane."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import pytest

from quorate.cluster.engine.life.claimed_task import Record
from quorate.cluster.engine.life.events import Arrived
from quorate.cluster.engine.life.fast_path_events import Bury, Delivered, Drop, Forward, Undecodable, Way
from quorate.cluster.engine.life.record_sorter import RecordSorter
from quorate.cluster.engine.life.retry_record import to_be_claimed
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.engine.members.handler_directory import EMPTY_DIRECTORY, HandlerDirectory
from quorate.cluster.engine.tables.operator_rules import NO_RULES, OperatorRules
from quorate.cluster.values.envelope import Envelope, decode_envelope, encode_envelope, encode_key
from quorate.cluster.values.parked_record import decode_parked, read_parked
from quorate.cluster.values.records import RecordPlace
from quorate.executor import CheckTerms, Guarantee, Handler, Lane

pytestmark = pytest.mark.unit

PLACE = RecordPlace("cpu-short", "low", "t.cpu-short.low", 0, 1)


class AllBut:
    """The handlers of this node: every name but these."""

    def __init__(self, missing: set[str]) -> None:
        self._missing = missing

    def __contains__(self, name: object) -> bool:
        return name not in self._missing


class World:
    """What surrounds the records; a test changes it."""

    def __init__(self) -> None:
        self.executed: set[int] = set()
        self.unwanted: set[int] = set()
        self.gate = NO_RULES
        self.lanes: dict[str, Lane] = {}
        self.rooms = dict.fromkeys(Lane, 100)
        self.claimed: set[int] = set()
        self.handlers: dict[str, Handler] = {}
        self.reach = EMPTY_DIRECTORY
        self.missing: set[str] = set()
        self.arrivals = RecordSorter(
            "t",
            terms=HandlerTerms(self.handlers),
            claimed=lambda: self.claimed,
            executed=lambda keys: [key in self.executed for key in keys],
            unwanted=lambda: self.unwanted,
            rules=lambda: self.gate,
            lane_of=lambda handler, _: self.lanes.get(handler, Lane.CPU_SHORT),
            room=lambda lane: self.rooms[lane],
            handlers=AllBut(self.missing),
            directory=lambda: self.reach,
        )

    def sort(self, *records: tuple[int, bytes], claim_below: int = 0) -> tuple[list[int], list[Record]]:
        """Keys that go the short way, and records that are to be claimed."""
        short: list[int] = []
        claimed: list[Record] = []
        keys, values = [encode_key(key) for key, _ in records], [value for _, value in records]
        for event in self.arrivals.events(PLACE, keys, values, range(len(records)), claim_below):
            if isinstance(event, Arrived):
                claimed += event.records
            elif isinstance(event, Delivered):
                assert len(event.columns.handlers) == len(event.keys) == len(event.offsets)
                short += event.keys
        return short, claimed

    def deliver(self, *records: tuple[int, bytes]) -> Delivered:
        (event,) = self.arrivals.events(
            PLACE, [encode_key(key) for key, _ in records], [value for _, value in records], range(len(records))
        )
        assert isinstance(event, Delivered)
        return event

    def ways(self, *handlers: str, submitted_ms: int = 5) -> Mapping[int, Way]:
        """By the handlers' places, from 1."""
        return self.deliver(*((place, task(each, submitted_ms)) for place, each in enumerate(handlers, 1))).ways


def task(handler: str, submitted_ms: int = 5) -> bytes:
    return encode_envelope(Envelope(handler=handler, kind="k", arguments=b"a", submitted_ms=submitted_ms))


@pytest.fixture
def world() -> World:
    return World()


def test_plain_records_are_one_event_and_nothing_is_said_of_them(world: World) -> None:
    event = world.deliver((7, task("h")), (8, task("g")))
    assert (list(event.keys), list(event.columns.handlers)) == ([7, 8], ["h", "g"])
    assert (event.executed, event.ways) == (frozenset(), {})


def test_keys_that_were_executed_are_named(world: World) -> None:
    world.executed = {8, 9}
    assert world.deliver((7, task("h")), (8, task("h"))).executed == {8}


def test_a_retry_and_its_first_record_that_come_together_are_parked_each_as_it_is(world: World) -> None:
    world.gate = OperatorRules(paused=frozenset({"h"}))
    records = [encode_envelope(Envelope(handler="h", arguments=b"a", after=after)) for after in (1, 0)]
    events = world.arrivals.events(PLACE, [encode_key(7)] * 2, records, range(2))
    ways = [event.ways[7] for event in events if isinstance(event, Delivered)]
    assert [decode_parked(way.value)[2] for way in ways if isinstance(way, Forward)] == records


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [(encode_key(8), b"?", "magic"), (encode_key(8), None, "magic"), (b"short", task("h"), "8 bytes")],
)
def test_a_record_that_is_no_task_is_told_apart_and_its_neighbours_are_delivered(
    world: World, key: bytes, value: bytes | None, reason: str
) -> None:
    keys: Sequence[bytes | None] = [encode_key(7), key, encode_key(9)]
    odd, good = world.arrivals.events(PLACE, keys, [task("h"), value, task("g")], [10, 11, 12])
    assert isinstance(odd, Undecodable)
    assert isinstance(good, Delivered)
    assert reason in odd.reason
    assert (odd.offset, odd.raw_key, odd.value) == (11, key, value or b"")
    assert (list(good.keys), list(good.offsets), list(good.columns.handlers)) == ([7, 9], [10, 12], ["h", "g"])


def test_a_record_of_the_first_version_is_delivered_with_the_others(world: World) -> None:
    old = b"QT\x01\x94\xa1o\xc4\x01a\x00\x05"
    event = world.deliver((7, old), (8, task("h")))
    assert list(event.columns.handlers) == ["o", "h"]
    assert list(event.columns.kinds) == ["", "k"]


def test_records_of_a_paused_handler_are_parked_with_their_topic(world: World) -> None:
    world.gate = OperatorRules(paused={"h"})
    ways = world.ways("h", "g")
    assert list(ways) == [1]
    assert isinstance(ways[1], Forward)
    assert ways[1].topic == "t.parked"
    assert decode_parked(ways[1].value) == ("cpu-short", "low", task("h"))
    assert world.arrivals.parked == 1


def test_what_was_submitted_before_a_purge_is_dropped_and_later_ones_run(world: World) -> None:
    world.gate = OperatorRules(purged_handlers={"h": 5})
    assert world.ways("h", "g", submitted_ms=5) == {1: Drop()}
    assert world.ways("h", "g", submitted_ms=6) == {}


def test_a_purged_lane_drops_whatever_handler(world: World) -> None:
    world.gate = OperatorRules(purged_lanes={"cpu-short": 5})
    assert world.ways("h", "g") == {1: Drop(), 2: Drop()}


def test_in_the_wrong_lane_it_runs_while_this_node_has_room_and_is_moved_when_not(world: World) -> None:
    world.lanes = {"h": Lane.CPU_LONG}
    assert world.ways("h", "g") == {}
    world.rooms[Lane.CPU_LONG] = 0
    assert world.ways("h", "g") == {1: Forward(topic="t.cpu-long.low", value=task("h"))}
    assert world.arrivals.moved == 1


def test_a_full_lane_moves_nothing_that_belongs_there(world: World) -> None:
    world.rooms[Lane.CPU_SHORT] = 0
    assert world.ways("h") == {}


def test_a_task_that_was_given_back_is_judged_as_of_now(world: World) -> None:
    value = task("h")
    assert world.arrivals.way_again(PLACE, 1, value, decode_envelope(value)) is None
    world.gate = OperatorRules(purged_handlers={"h": 5})
    assert world.arrivals.way_again(PLACE, 1, value, decode_envelope(value)) == Drop()


def test_a_task_whose_handler_is_missing_here_goes_to_a_partition_that_is_read_where_it_is(world: World) -> None:
    world.missing.add("h")
    world.reach = HandlerDirectory({"h": [("cpu-short.low", 4), ("io-long.high", 0)]})
    assert world.ways("h", "g") == {1: Forward(topic="t.cpu-short.low", value=task("h"), partition=4)}
    assert world.arrivals.passed_on == 1


def test_a_task_whose_handler_is_nowhere_is_parked(world: World) -> None:
    world.missing.add("h")
    (way,) = world.ways("h", "g").values()
    assert isinstance(way, Forward)
    assert (way.topic, decode_parked(way.value)) == ("t.parked", ("cpu-short", "low", task("h")))


def declare(world: World, name: str, guarantee: Guarantee | None, *, check: bool = False) -> None:
    world.handlers[name] = Handler(name=name, guarantee=guarantee, check=CheckTerms() if check else None)


def test_tasks_of_a_handler_that_promises_more_are_claimed_and_their_neighbours_go_the_short_way(world: World) -> None:
    declare(world, "once", Guarantee.EXACTLY_ONCE, check=True)
    short, claimed = world.sort((7, task("h")), (8, task("once")), (9, task("h")))
    assert short == [7, 9]
    (record,) = claimed
    assert (record.task.key, record.offset, record.after, record.place) == (8, 1, 0, PLACE)
    assert record.terms.guarantee is Guarantee.EXACTLY_ONCE
    assert record.value == task("once")


def test_what_a_former_owner_may_have_begun_is_claimed_and_nothing_after_it(world: World) -> None:
    short, claimed = world.sort((7, task("h")), (8, task("h")), (9, task("h")), claim_below=2)
    assert (short, [record.task.key for record in claimed]) == ([9], [7, 8])


def test_what_a_former_owner_may_have_begun_is_claimed_also_where_it_is_moved_to(world: World) -> None:
    world.lanes, world.rooms[Lane.CPU_LONG] = {"h": Lane.CPU_LONG}, 0
    keys, values = [encode_key(1), encode_key(2)], [task("h")] * 2
    (event,) = world.arrivals.events(PLACE, keys, values, [0, 1], claim_below=1)
    assert isinstance(event, Delivered)
    moved, other = event.ways.values()
    assert isinstance(moved, Forward)
    assert other == Forward(topic="t.cpu-long.low", value=task("h"))
    world.rooms[Lane.CPU_LONG] = 100
    short, claimed = world.sort((1, moved.value), (2, other.value))
    assert (short, [record.task.key for record in claimed]) == ([2], [1])


def test_what_a_former_owner_may_have_begun_is_claimed_also_when_it_was_paused_in_between(world: World) -> None:
    world.gate = OperatorRules(paused={"h"})
    keys, values = [encode_key(1), encode_key(2)], [task("h")] * 2
    (event,) = world.arrivals.events(PLACE, keys, values, [0, 1], claim_below=1)
    assert isinstance(event, Delivered)
    parked = [read_parked(encode_key(key), way.value) for key, way in event.ways.items() if isinstance(way, Forward)]
    world.gate = NO_RULES
    short, claimed = world.sort(*((each.key, each.value) for each in parked))
    assert (short, [record.task.key for record in claimed]) == ([2], [1])


def test_a_record_of_a_claimed_key_is_claimed_even_when_it_is_paused(world: World) -> None:
    world.claimed, world.gate = {7}, OperatorRules(paused={"h"})
    short, claimed = world.sort((7, task("h")), (8, task("h")))
    assert (short, [record.task.key for record in claimed]) == ([8], [7])


def test_retries_and_copies_of_held_records_are_claimed_with_what_their_options_say(world: World) -> None:
    again = encode_envelope(Envelope(handler="h", arguments=b"", after=4, options={"node_deaths": 2}))
    held = encode_envelope(Envelope(handler="h", arguments=b"", options={"claimed": True}))
    short, claimed = world.sort((1, task("h")), (2, again), (3, held))
    assert short == [1]
    assert [(record.after, record.deaths) for record in claimed] == [(4, 2), (0, 0)]


def test_a_parked_copy_is_read_with_the_attempt_that_was_released(world: World) -> None:
    _, [copy] = world.sort((1, to_be_claimed(task("h"), released=3)))
    assert copy.released == 3


def test_a_first_run_that_a_former_owner_may_have_started_counts_as_one_node_death(world: World) -> None:
    held = encode_envelope(Envelope(handler="h", arguments=b"", options={"claimed": True}))
    _, claimed = world.sort((1, task("h")), (2, held), claim_below=2)
    assert [record.deaths for record in claimed] == [1, 0]
    [after_takeover] = world.arrivals.events(PLACE, [encode_key(1)], [task("h")], [0], 1, stored_s=6.0, assigned_s=5.0)
    assert isinstance(after_takeover, Arrived)
    assert after_takeover.records[0].deaths == 0


def test_a_submit_may_have_asked_for_more_and_what_cannot_be_promised_is_buried(world: World) -> None:
    declare(world, "h", None, check=True)
    declare(world, "g", None)
    asked = {"guarantee": "exactly-once"}
    values = [encode_envelope(Envelope(handler=name, arguments=b"", options=asked)) for name in ("h", "g")]
    (record,) = world.sort((1, values[0]))[1]
    assert record.terms.guarantee is Guarantee.EXACTLY_ONCE
    way = world.deliver((2, values[1])).ways[2]
    assert isinstance(way, Bury)
    assert "needs a check" in way.reason


def test_an_executed_key_is_never_claimed(world: World) -> None:
    world.executed = {7}
    short, claimed = world.sort((7, task("h")), (8, task("h")), claim_below=9)
    assert (short, [record.task.key for record in claimed]) == ([7], [8])


def test_an_unwanted_task_is_dropped_unless_its_claim_has_to_say_what_became_of_it(world: World) -> None:
    world.unwanted = {7, 8}
    assert world.deliver((7, task("h")), (9, task("h"))).ways == {7: Drop()}
    declare(world, "once", Guarantee.EXACTLY_ONCE, check=True)
    short, claimed = world.sort((7, task("h")), (8, task("once")), (9, task("h")))
    assert (short, [record.task.key for record in claimed]) == ([7, 9], [8])


def test_an_unwanted_task_is_dropped_also_beside_one_that_is_claimed(world: World) -> None:
    world.unwanted = {8}
    again = encode_envelope(Envelope(handler="h", arguments=b"", after=4))
    keys, values = [encode_key(7), encode_key(8)], [again, task("h")]
    short, claimed = world.arrivals.events(PLACE, keys, values, [0, 1])
    assert isinstance(short, Delivered)
    assert short.ways == {8: Drop()}
    assert isinstance(claimed, Arrived)
