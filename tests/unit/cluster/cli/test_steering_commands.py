"""`quorate lanes|labels|limit|pause|resume|purge|output|status`, over a real gRPC server in front of a node in memory."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict

import pytest
from typer.testing import CliRunner

from quorate import Limit
from quorate.cluster.cli.main import app
from quorate.cluster.cli.outcome import seconds
from quorate.cluster.cli.workload.limit import rate_unit
from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.caller import caller
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.errors import Exhausted, Refused
from quorate.cluster.values.task import NewTask, OutputView, ProgressView, Submitted, TaskState, TaskStatus
from quorate.cluster.values.views import (
    BacklogView,
    ChangeView,
    HandlersView,
    LabelView,
    LanesView,
    LaneView,
    LimitsView,
    LogPage,
    NamedLimitView,
    NodeView,
    QueuesView,
    QueueView,
    ReasonView,
    RenameView,
    RunnerView,
    SourceView,
    WaitingView,
)
from tests.unit.cluster.members.test_health import node as node_view

LANE = LaneView(
    lane="cpu-short", queued=7, running=1, slots=2, room=40, backlog_s=1.5, mean_s=0.002, median_wait_s=0.0005
)
RUNNER = RunnerView(pid=11, form="process", is_long=True, slots=1, running=1, state="ready", rss_bytes=2**20)
LANES = LanesView(
    node="n1",
    lanes=(LANE,),
    runners=(RUNNER,),
    backlog=(BacklogView(lane="cpu-short", tasks=90, seconds=3.0, paused=True),),
)
REASON = ReasonView(at_ms=1000, subject="handler pdf", decision="to cpu-long", why="p95 400 ms > 2 T")
LABEL = LabelView(
    handler="pdf",
    kind="big",
    node="h:1",
    lane="cpu-long",
    why="p95 400 ms > 2 T",
    mean_s=0.3,
    p95_s=0.4,
    cpu_s=0.29,
    samples=60,
    routes=True,
)

SOURCE = SourceView(
    name="modules",
    kind="python",
    version="1+2",
    newest="1+2",
    state="ready",
    handlers=("pdf",),
    why="version 1+3 is refused",
)
SOURCES = HandlersView(
    node="n1",
    sources=(SOURCE,),
    waiting=(WaitingView(handler="resize", tasks=7),),
    renames=(RenameView(old="png", new="pdf", who="ann", at_ms=5000),),
)


class MemoryNode:
    """The part of a node's API that is asked here. Limits are a list of what was asked."""

    def __init__(self) -> None:
        self.changes: list[ChangeView] = []
        self.is_full = False
        self.stored: list[NewTask] = []
        self.peers: list[str] = []
        self.reloaded: list[str] = []
        self.renamed: list[tuple[str, str, str]] = []

    def submit(self, tasks: Sequence[NewTask], *, timeout_s: float) -> list[Submitted]:
        full = [
            Submitted(key=task.key, error="lane full", code="resource-exhausted", retry_after_s=12.5)
            if self.is_full or task.handler == "full"
            else Submitted(key=task.key)
            for task in tasks
        ]
        self.stored += [task for task, answer in zip(tasks, full, strict=True) if answer.error is None]
        return full

    def reserve(self, count: int, *, timeout_s: float) -> range:
        return range(1, count + 1)

    def describe(self, statuses: Sequence[TaskStatus], *, timeout_s: float) -> list[TaskStatus]:
        return list(statuses)

    def status(self, keys: Sequence[int], *, with_result: bool, timeout_s: float) -> list[TaskStatus]:
        told = ProgressView(done=3, total=10, note="reading")
        known = {
            1: TaskStatus(key=1, state=TaskState.RUNNING, node="n2", progress=told),
            2: TaskStatus(key=2, state=TaskState.CANCELLED),
        }
        return [known.get(key, TaskStatus(key=key, state=TaskState.UNKNOWN)) for key in keys]

    def wait(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        return []

    def lanes(self, *, with_reasons: bool) -> LanesView:
        return LanesView(**{**_fields(LANES), "reasons": (REASON,) if with_reasons else ()})

    def labels(self) -> list[LabelView]:
        return [LABEL]

    def view(self) -> NodeView:
        return node_view("n1", *self.peers)

    def handlers(self) -> HandlersView:
        return SOURCES

    def reload_handlers(self, name: str) -> HandlersView:
        if name not in ("", "modules"):
            raise Refused(f"no source of handlers is named {name!r}")
        self.reloaded.append(name)
        return SOURCES

    def rename_handler(self, old: str, new: str, *, who: str, timeout_s: float) -> HandlersView:
        if new not in ("", "pdf"):
            raise Refused(f"no node has a handler {new!r}; there are: pdf")
        self.renamed.append((old, new, who))
        return SOURCES

    def free_unique(self, value: str, *, who: str, timeout_s: float) -> int:
        if value == "taken":
            raise Refused("'taken' belongs to task 5, which has not ended")
        return 4 if value == "order:42" else 0

    def queues(self) -> QueuesView:
        return QueuesView(queues=(QueueView(handler="pdf", waiting=1200),))

    def limits(self, **_: object) -> LimitsView:
        return LimitsView(numbers=tuple(one for one in self.changes if one.verb == "set"), history=tuple(self.changes))

    def change_limit(self, verb: str, subject: str, value: int | None, *, who: str, timeout_s: float) -> LimitsView:
        if subject == "nonsense":
            raise Refused("nothing is named 'nonsense'")
        number = len(self.changes) + 1
        self.changes.append(ChangeView(number=number, at_ms=5000, who=who, verb=verb, subject=subject, value=value))
        return self.limits()

    def log_page(self, key: int, after: str, *, timeout_s: float, is_following: bool = False) -> LogPage:
        return LogPage(entries=(), cursor="", is_complete=True, note="it was deleted")

    def output(self, key: int) -> OutputView | None:
        return OutputView(key=key, node="n1", text="hello\n") if key == 1 else None


def _fields(view: LanesView) -> dict[str, object]:
    return {name: getattr(view, name) for name in ("node", "lanes", "runners", "backlog")}


@pytest.fixture
def node() -> MemoryNode:
    return MemoryNode()


@pytest.fixture
def api(node: MemoryNode) -> Iterator[str]:
    [address] = free_addresses(1)
    server = ApiServer(node, address)  # type: ignore[arg-type]
    server.start()
    yield address
    server.stop(0)


def run(*words: str) -> tuple[int, str, str]:
    ended = CliRunner().invoke(app, list(words))
    return ended.exit_code, ended.stdout, ended.stderr


def test_views_survive_the_wire_unchanged(api: str) -> None:
    with Client(api) as client:
        assert client.lanes() == [LANES]
        assert client.lanes(with_reasons=True)[0].reasons == (REASON,)
        assert client.labels() == [LABEL]
        assert client.output(1) == OutputView(key=1, node="n1", text="hello\n")
        assert client.output(2) is None
        change = ChangeView(number=1, at_ms=5000, who="ann", verb="set", subject="workers", value=3)
        assert client.set_limit("workers", 3, who="ann") == LimitsView(numbers=(change,), history=(change,))


def test_lanes_are_shown_with_the_reasons_if_asked(api: str) -> None:
    code, said, _ = run("lanes", "--api", api)
    assert code == 0
    for word in ("n1", "cpu-short", "1/2", "1.5 s", "2 ms", "500 µs", "process", "1 MiB", "paused", "90"):
        assert word in said, word
    assert "400 ms" not in said
    assert "p95 400 ms > 2 T" in run("lanes", "--why", "--api", api)[1]
    assert json.loads(run("lanes", "--why", "--json", "--api", api)[1])[0]["reasons"] == [asdict(REASON)]


def test_labels_are_shown_with_what_they_come_from(api: str) -> None:
    said = run("labels", "--api", api)[1]
    for word in ("pdf", "big", "cpu-long *", "300 ms", "60", "p95 400 ms > 2 T"):
        assert word in said, word
    assert json.loads(run("labels", "--json", "--api", api)[1]) == [asdict(LABEL)]


def test_limits_are_changed_by_whoever_says_so_and_listed(api: str, node: MemoryNode) -> None:
    assert run("limit", "set", "workers", "3", "--api", api)[:2] == (0, "workers is set to 3 on every node\n")
    assert run("limit", "clear", "workers", "--who", "ann", "--api", api)[0] == 0
    assert "is paused" in run("pause", "handler:pdf", "--api", api)[1]
    assert "is resumed" in run("resume", "handler:pdf", "--api", api)[1]
    assert run("purge", "lane:io-long", "--yes", "--api", api)[0] == 0
    asked = [(one.verb, one.subject, one.value, one.who) for one in node.changes]
    me = caller()
    assert asked == [
        ("set", "workers", 3, me),
        ("clear", "workers", None, "ann"),
        ("pause", "handler:pdf", None, me),
        ("resume", "handler:pdf", None, me),
        ("purge", "lane:io-long", None, me),
    ]
    said = run("limit", "list", "--api", api)[1]
    for word in ("active", "set to 3", "recent changes", "lane:io-long", "ann"):
        assert word in said, word
    listed = json.loads(run("limit", "list", "--json", "--api", api)[1])
    assert [one["verb"] for one in listed["history"]] == ["set", "clear", "pause", "resume", "purge"]


def test_an_operators_rate_is_printed_with_its_unit(api: str) -> None:
    assert run("limit", "set", "rate:pdf", "300", "--api", api)[1] == "rate:pdf is set to 300 starts per minute\n"
    assert "set to 300 starts per minute" in run("limit", "list", "--api", api)[1]


@pytest.mark.parametrize(
    ("subject", "declared", "unit"),
    [
        ("limit:llm", Limit("llm", rate=9, per="hour", weighted=True), " units per hour"),
        ("limit:llm/acme", Limit("llm", rate=1, per="day", scope="tenant"), " tasks per day"),
        ("limit:llm", Limit("llm", concurrency=9), ""),
        ("limit:other", Limit("llm", rate=9, per="hour"), ""),
    ],
)
def test_the_override_of_a_named_rate_has_the_declared_unit(subject: str, declared: Limit, unit: str) -> None:
    named = NamedLimitView(subject="limit:llm", value=5, description=declared.describe(declared.size), scope="")
    assert rate_unit(subject, [named]) == unit


def test_sources_of_handlers_are_listed_reloaded_and_disabled(api: str, node: MemoryNode) -> None:
    said = run("handlers", "list", "--api", api)[1]
    for word in ("n1", "modules", "1+2", "ready", "pdf", "refused"):
        assert word in said, word
    assert json.loads(run("handlers", "list", "--json", "--api", api)[1])[0]["sources"][0]["why"] == SOURCE.why
    assert "live on n1" in run("handlers", "reload", "--api", api)[1]
    assert run("handlers", "reload", "modules", "--api", api)[0] == 0
    assert node.reloaded == ["", "modules"]
    assert run("handlers", "reload", "shop", "--api", api)[0] == 2
    assert "is disabled" in run("handlers", "disable", "modules", "--api", api)[1]
    assert run("handlers", "disable", "shop", "--api", api)[0] == 2
    assert run("handlers", "enable", "modules", "--api", api)[0] == 0
    assert [(one.verb, one.subject) for one in node.changes] == [
        ("pause", "source:modules"),
        ("resume", "source:modules"),
    ]


def test_a_reload_fails_if_a_running_member_cannot_be_reached(api: str, node: MemoryNode) -> None:
    node.peers = ["n2"]
    status, _, error = run("handlers", "reload", "--api", api)
    assert (status, "n2 did not respond and may still run the old code" in error) == (3, True)


def test_what_waits_for_a_handler_that_no_node_has_is_listed_and_renamed(api: str, node: MemoryNode) -> None:
    said = run("handlers", "list", "--api", api)[1]
    assert "7 tasks waiting for resize, which no node has: use `quorate handlers rename resize NEW`" in said
    assert "more tasks may be waiting" in said
    assert "png was renamed to pdf by ann" in said
    assert json.loads(run("handlers", "list", "--json", "--api", api)[1])[0]["waiting"] == [
        {"handler": "resize", "tasks": 7}
    ]
    assert "including 7 queued tasks" in run("handlers", "rename", "resize", "pdf", "--api", api)[1]
    assert "once no node has pdf" in run("handlers", "rename", "pdf", "pdf", "--who", "ann", "--api", api)[1]
    assert run("handlers", "rename", "resize", "pfd", "--api", api)[0] == 2
    assert run("handlers", "unrename", "resize", "--api", api)[:2] == (0, "resize is no longer renamed\n")
    assert node.renamed == [("resize", "pdf", caller()), ("pdf", "pdf", "ann"), ("resize", "", caller())]


def test_a_unique_value_is_freed_or_it_is_said_why_not(api: str) -> None:
    assert run("unique", "free", "order:42", "--api", api)[:2] == (0, "'order:42' is released: it belonged to task 4\n")
    assert run("unique", "free", "new", "--api", api)[:2] == (0, "'new' was not in use\n")
    assert run("unique", "free", "taken", "--api", api)[0] == 2
    assert json.loads(run("unique", "free", "order:42", "--json", "--api", api)[1]) == {"value": "order:42", "key": 4}


def test_a_purge_asks_first_and_reports_the_backlog(api: str, node: MemoryNode) -> None:
    ended = CliRunner().invoke(app, ["purge", "handler:pdf", "--api", api], input="n\n")
    assert ended.exit_code == 1
    assert not node.changes
    assert "about 1,200 were queued" in run("purge", "handler:pdf", "--yes", "--api", api)[1]


def test_a_change_that_makes_no_sense_ends_with_2_and_a_sentence(api: str) -> None:
    assert run("pause", "nonsense", "--api", api) == (2, "", "quorate: nothing is named 'nonsense'\n")


def test_whoever_pauses_a_handler_that_no_node_has_is_told_which_there_are(api: str) -> None:
    code, said, warned = run("pause", "handler:pfd", "--api", api)
    assert (code, "is paused" in said) == (0, True)
    assert warned.startswith("no node has a handler 'pfd' now; there are: ")


def test_what_a_task_wrote_is_shown_or_said_to_be_gone(api: str) -> None:
    assert run("output", "1", "--api", api) == (0, "hello\n", "")
    assert json.loads(run("output", "1", "--json", "--api", api)[1]) == {"key": 1, "node": "n1", "text": "hello\n"}
    code, _, said = run("output", "2", "--api", api)
    assert code == 1
    assert "no output for task 2: it was deleted" in said


def test_a_status_tells_where_it_runs_and_how_far_it_is(api: str) -> None:
    said = run("status", "1", "2", "3", "--api", api)[1]
    assert said == "1 running on n2: 3 of 10 (30%) reading\n2 cancelled\n3 unknown\n"
    told = json.loads(run("status", "1", "--json", "--api", api)[1])
    assert told["progress"] == {"done": 3.0, "total": 10.0, "note": "reading"}


def test_a_cancelled_task_has_no_result_and_says_so(api: str) -> None:
    code, _, said = run("result", "2", "--api", api)
    assert code == 1
    assert "cancelled" in said
    assert run("wait", "2", "--api", api)[0] == 1


def test_a_kind_goes_with_the_task(api: str, node: MemoryNode) -> None:
    assert run("submit", "pdf", "--kind", "big", "--api", api)[0] == 0
    with Client(api) as client:
        client.submit("pdf", 1, kind="small")
        client.submit_many("pdf", [[1]], kind="many")
    assert [task.kind for task in node.stored] == ["big", "small", "many"]


def test_a_full_cluster_is_an_error_of_its_own_with_the_time_to_come_back(api: str, node: MemoryNode) -> None:
    node.is_full = True
    with Client(api, timeout_s=5) as client:
        with pytest.raises(Exhausted, match="lane full") as refused:
            client.submit("pdf")
        assert refused.value.retry_after_s == 12.5
        (answer,) = client.submit_tasks([new_task("pdf", [])])
        assert (answer.code, answer.retry_after_s) == ("resource-exhausted", 12.5)
    code, _, said = run("submit", "pdf", "--api", api)
    assert (code, said) == (3, "quorate: lane full\n")


def test_a_full_lane_refuses_its_tasks_and_the_others_are_stored(api: str, node: MemoryNode) -> None:
    with Client(api, timeout_s=5) as client:
        answers = client.submit_tasks([new_task("pdf", []), new_task("full", [])])
    assert [answer.code for answer in answers] == ["", "resource-exhausted"]
    assert [task.handler for task in node.stored] == ["pdf"]


def test_the_asyncio_client_steers_too(api: str, node: MemoryNode) -> None:
    async def session() -> None:
        async with AsyncClient(api, timeout_s=5) as client:
            await client.set_limit("workers", 3)
            await client.clear_limit("workers")
            await client.pause("handler:pdf")
            await client.resume("handler:pdf")
            await client.purge("handler:pdf")
            assert (await client.limits()).history == tuple(node.changes)
            assert await client.lanes() == [LANES]
            assert await client.labels() == [LABEL]
            assert await client.output(2) is None
            await client.submit("pdf", kind="big")
            node.is_full = True
            with pytest.raises(Exhausted):
                await client.submit("pdf")

    asyncio.run(session())
    assert [one.verb for one in node.changes] == ["set", "clear", "pause", "resume", "purge"]
    assert node.stored[0].kind == "big"


@pytest.mark.parametrize(
    ("value_s", "shown"),
    [
        (0, "0"),
        (2.5e-5, "25 µs"),
        (0.0015, "1.5 ms"),
        (1.5, "1.5 s"),
        (90, "90 s"),
        (600, "10 min"),
        (86_400 * 3, "3 d"),
    ],
)
def test_seconds_are_shown_in_a_unit_for_people(value_s: float, shown: str) -> None:
    assert seconds(value_s) == shown
