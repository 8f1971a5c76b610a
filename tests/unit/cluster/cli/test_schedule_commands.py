"""`quorate schedule` and `client.schedules`, over a real gRPC server in front of the node's own door and a ledger in memory."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner

from quorate.cluster.cli.main import app
from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.limits.operator_rules import NO_RULES
from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY
from quorate.cluster.node.schedules.firing_task import task_of
from quorate.cluster.node.schedules.schedule_state import Firing, Skipped
from quorate.cluster.node.schedules.schedules import Schedules
from quorate.cluster.node.schedules.schedules_table import SchedulesTable, confirm, fire
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.views import SchedulesPage
from quorate.consensus import CommandRefused, Context
from quorate.consensus import Refused as RefusedByLedger
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.executor import Guarantee, Handler, decode_arguments

NOW_MS = int(datetime(2026, 12, 17, 12, tzinfo=UTC).timestamp() * 1000)


class MemoryLedger:
    """The calls of a key service that are asked here, on one machine."""

    def __init__(self) -> None:
        self.table, self.machine = SchedulesTable(), LedgerMachine()
        self.machine.blocks.next_key = 1000

    def command(self, fields: Sequence[Any], *, timeout_s: float) -> Any:
        machine = self.machine
        context = Context(
            proposer=1, time_ms=NOW_MS, sessions=machine.sessions, blocks=machine.blocks, executed=machine.executed
        )
        try:
            return self.table.apply(list(fields), context)
        except CommandRefused as error:
            raise RefusedByLedger(str(error)) from None

    def barrier(self, *, timeout_s: float) -> None: ...


class Node:
    """The part of a node's API that is asked here."""

    def __init__(self) -> None:
        self.ledger = MemoryLedger()
        keys: Any = self.ledger
        nothing: Any = None  # no task is submitted here
        known = KnownHandlers(
            {"report": Handler(name="report")},
            lambda: EMPTY_DIRECTORY,
            lambda: NO_RULES,
            tuple,
            Guarantee.AT_LEAST_ONCE,
        )
        submits = Submits(
            Routes("t", known, lane_for=nothing, max_backlog_s=nothing),
            keys,
            nothing,
            SimpleNamespace(refresh_workers=lambda: None),
        )
        self._schedules = Schedules(keys, self.ledger.table, submits)

    def reserve(self, count: int, *, timeout_s: float) -> range:
        return range(7, 7 + count)

    def add_schedule(self, schedule: Schedule, *, is_replacing: bool, who: str, timeout_s: float) -> bool:
        return self._schedules.add(schedule, is_replacing=is_replacing, who=who, timeout_s=timeout_s)

    def change_schedule(self, verb: str, name: str, *, key: int, who: str, timeout_s: float) -> None:
        self._schedules.change(verb, name, key=key, who=who, timeout_s=timeout_s)

    def schedules(self, names: Sequence[str], *, after: str, coming: int, timeout_s: float) -> SchedulesPage:
        return self._schedules.page(names, after=after, coming=coming, timeout_s=timeout_s)


@pytest.fixture
def node() -> Node:
    return Node()


@pytest.fixture
def address(node: Node) -> Iterator[str]:
    [address] = free_addresses(1)
    api: Any = node
    server = ApiServer(api, address)
    server.start()
    yield address
    server.stop(0.0)


def quorate(address: str, *words: str) -> tuple[int, str]:
    """-> exit code, and what was printed."""
    result = CliRunner().invoke(app, ["schedule", *words, "--api", address])
    return result.exit_code, result.output


def test_a_schedule_is_added_shown_changed_and_removed(node: Node, address: str) -> None:
    code, said = quorate(address, "add", "backup", "report", "--every", "6h", "--args", '["sales"]', "--who", "ann")
    assert (code, said) == (0, "backup is scheduled, next at 2026-12-17T18:00:00+00:00\n")
    assert quorate(address, "add", "backup", "report", "--every", "6h", "--args", '["sales"]')[1].startswith(
        "backup already exists"
    )
    code, said = quorate(address, "add", "backup", "report", "--every", "5h")
    assert (code, "other content: replace it" in said) == (2, True)
    assert quorate(address, "add", "backup", "report", "--every", "5h", "--replace")[0] == 0
    assert quorate(address, "next", "backup", "-n", "2")[1].splitlines() == [
        "2026-12-17T17:00:00+00:00  UTC",
        "2026-12-17T22:00:00+00:00  UTC",
    ]
    assert quorate(address, "pause", "backup")[0] == 0
    assert quorate(address, "next", "backup")[1] == "paused\n"
    assert quorate(address, "run", "backup")[1] == "7\n"
    listed = json.loads(quorate(address, "list", "--json")[1])
    assert [(one["name"], one["is_paused"], one["fired"], one["waiting"]) for one in listed] == [("backup", True, 1, 1)]
    assert "backup" in quorate(address, "list")[1]
    assert quorate(address, "resume", "backup")[0] == 0
    assert quorate(address, "remove", "backup")[0] == 0
    assert quorate(address, "list")[1].strip() == "no schedules"
    code, said = quorate(address, "show", "backup")
    assert (code, "there is no schedule 'backup'" in said) == (2, True)


def test_what_was_fired_and_skipped_is_shown(node: Node, address: str) -> None:
    quorate(address, "add", "often", "report", "--every", "1m", "--jitter", "5s", "--overlap", "skip")
    state = node.ledger.table.get("often")
    assert state is not None
    first = NOW_MS + 60_000
    skipped = Skipped(first, first + 60_000, "overlap")
    node.ledger.command(fire(state, first + 60_000, [Firing(first + 60_000, 9)], skipped), timeout_s=1)
    node.ledger.command(confirm("often", [9]), timeout_s=1)
    said = " ".join(quorate(address, "show", "often")[1].split())
    for part in ("every 60 s", "(task 9)", "the previous run had not finished", "2026-12-17T12:03:00+00:00"):
        assert part in said


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--every", "1s", "--cron", "@daily"], "give exactly one of cron, every and at"),
        ([], "give exactly one of cron, every and at"),
        (["--every", "0.5s"], "every must be 1 s to 366 days"),
        (["--every", "soon"], "'soon', which is not a duration"),
        (["--every", "9s", "--jitter", "9s"], "its jitter must be shorter"),
        (["--every", "9s", "--priority", "top"], "priority 'top': use one of"),
        (["--at", "2026-12-24T18:00"], "has no time zone"),
        (["--at", "noon"], "'noon' is not an ISO 8601 time"),
        (["--every", "9s", "--zone", "Mars/Olympus"], "unknown time zone 'Mars/Olympus'"),
        (["--every", "9s", "--args", json.dumps(["x" * 5000])], "the limit is 4000"),
    ],
)
def test_what_makes_no_sense_is_refused_by_name(address: str, words: list[str], said: str) -> None:
    code, output = quorate(address, "add", "s", "report", *words)
    assert code == 2
    assert said in output


def test_an_unknown_handler_is_refused_before_it_fails_every_night(address: str) -> None:
    assert (
        "no node has a handler 'repport'; there are: report"
        in quorate(address, "add", "s", "repport", "--every", "9s")[1]
    )


def test_cron_is_read_in_its_zone(address: str) -> None:
    words = ["add", "nightly", "report", "--cron", "0 2 * * *", "--zone", "Europe/Berlin"]
    assert quorate(address, *words)[1] == "nightly is scheduled, next at 2026-12-18T02:00:00+01:00\n"
    assert "expected minute, hour" in quorate(address, "add", "s", "report", "--cron", "0 2 * *")[1]


def test_both_clients_say_the_same(node: Node, address: str) -> None:
    with Client(address) as client:
        assert client.schedules.add("s", "report", every_s=60.0) is True
        with pytest.raises(Refused, match="has no time zone"):
            client.schedules.add("t", "report", at=datetime(2027, 1, 1))
        seen = client.schedules.list()

    async def talk() -> None:
        async with AsyncClient(address) as twin:
            assert await twin.schedules.add("s", "report", every_s=60.0) is False
            assert await twin.schedules.list("s", "unknown") == seen
            await twin.schedules.pause("s")
            await twin.schedules.resume("s")
            assert (await twin.schedules.run("s")).key == 7
            await twin.schedules.remove("s")

    asyncio.run(talk())
    assert node.ledger.table.states() == {}


def test_the_handler_is_told_the_fire_time_if_it_wants(node: Node, address: str) -> None:
    with Client(address) as client:
        options: Any = {"every_s": 60.0, "zone": "Europe/Berlin", "time_argument": "night"}
        client.schedules.add("s", "report", {"of": "sales"}, **options)
    state = node.ledger.table.get("s")
    assert state is not None
    task = task_of(state, Firing(NOW_MS + 7, 3), NOW_MS + 100)  # run by hand: not at a full second
    [], named = decode_arguments(task.arguments)
    assert named == {"of": "sales", "night": datetime(2026, 12, 17, 12, 0, 0, 7000, tzinfo=UTC)}
    assert named["night"].isoformat() == "2026-12-17T13:00:00.007000+01:00"
    assert task.key == 3


def test_many_schedules_come_in_pages(node: Node, address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.cluster.node.schedules.schedule_page.PAGE_SCHEDULES", 3)
    with Client(address) as client:
        for number in range(7):
            client.schedules.add(f"s{number}", "report", every_s=60.0)
        assert [view.name for view in client.schedules.list()] == [f"s{number}" for number in range(7)]


def test_a_firing_expires_so_long_after_it_was_due_whenever_it_is_stored(node: Node, address: str) -> None:
    quorate(address, "add", "s", "report", "--every", "1h", "--expires", "10m")
    assert "expires after │ 10 min" in quorate(address, "show", "s")[1]
    state = node.ledger.table.get("s")
    assert state is not None
    due = Firing(NOW_MS, 3)
    assert task_of(state, due, NOW_MS + 60_000).expires_s == 540.0
    assert 0 < task_of(state, due, NOW_MS + 3_600_000).expires_s < 1  # stored, and cancelled by whoever meets it


@pytest.mark.parametrize(
    ("cron", "warning"),
    [
        ("*/90 * * * *", "'*/90' does not mean every 90 minutes"),
        ("*/45 * * * *", "the last gap is shorter"),
        ("0 */36 * * *", "it matches only once per day"),
        ("0 0 * * */14", "it matches only once per week"),
        ("*/15 */6 */2 */3 *", ""),
        ("*/60 8-18/5 * * *", ""),
    ],
)
def test_a_cron_step_that_is_not_an_interval_gets_a_warning(
    address: str, cron: str, warning: str, caplog: pytest.LogCaptureFixture
) -> None:
    ended = CliRunner().invoke(app, ["schedule", "add", "n", "report", "--cron", cron, "--api", address])
    assert ended.exit_code == 0
    assert warning in ended.stderr
    assert bool(ended.stderr) == bool(warning) == ("cron_step_is_uneven" in caplog.text)


@pytest.mark.parametrize(
    ("zone", "stored", "fires"),
    [
        ("Europe/Berlin", "Europe/Berlin", "2027-01-31T09:00:00+01:00"),
        ("europe/berlin", "Europe/Berlin", "2027-01-31T09:00:00+01:00"),
        ("utc", "UTC", "2027-01-31T09:00:00+00:00"),
    ],
)
def test_a_local_time_is_read_in_the_given_zone(address: str, zone: str, stored: str, fires: str) -> None:
    words = ["schedule", "add", "n", "report", "--at", "2027-01-31T09:00", "--zone", zone, "--api", address]
    assert CliRunner().invoke(app, words).exit_code == 0
    with Client(address) as client:
        [view] = client.schedules.list()
    assert (view.zone, list(view.coming)) == (stored, [fires])
