"""The client contract: a one-node cluster and the in-memory cluster give the same results and errors."""

from __future__ import annotations

import asyncio
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from quorate import (
    AsyncClient,
    CancelState,
    Client,
    DeadFilter,
    Refused,
    ResultGone,
    TaskCounts,
    TaskDead,
    TaskFilter,
    TaskState,
    WaitTimeout,
    WasCancelled,
    convert,
    new_task,
)
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.views import RunView
from quorate.testing import AsyncMemoryClient, MemoryClient
from tests.clusters import Clusters
from tests.integration.clients import contract_handlers
from tests.integration.clients.contract_handlers import Doubled, Price, noted
from tests.secured_kafka import SecuredKafka, write_properties

pytestmark = pytest.mark.timeout(240)  # the first test of a Kafka version downloads it

WITHIN_S = 30.0


class OnCluster:
    """A one-node cluster. `kafka` is the broker's address, or the client properties of a secured broker."""

    def __init__(self, clusters: Clusters, folder: Path, kafka: str | Mapping[str, str]) -> None:
        config = None
        if not isinstance(kafka, str):
            config = folder / "kafka.properties"
            write_properties(config, kafka)
            kafka = kafka["bootstrap.servers"]
        self._cluster = clusters.start(
            1, [contract_handlers.__name__], name=folder.name, kafka=kafka, kafka_config=config
        )
        self._address, self.client = self._cluster.addresses, self._cluster.client

    def async_client(self) -> AsyncClient:
        return AsyncClient(self._address, timeout_s=WITHIN_S)

    @contextmanager
    def nothing_begins(self, handler: str) -> Iterator[None]:
        self.client.pause(f"handler:{handler}")
        yield
        self.client.resume(f"handler:{handler}")

    def let_pass(self, seconds: float) -> None:
        """Sleep for a short part of `seconds`; callers poll."""
        time.sleep(min(seconds, 0.05))

    def close(self) -> None:
        self._cluster.close()


class InMemory:
    def __init__(self) -> None:
        self.client = self._memory = MemoryClient(at_once=True)

    def async_client(self) -> AsyncClient:
        return AsyncMemoryClient(cluster=self._memory.cluster)

    @contextmanager
    def nothing_begins(self, handler: str) -> Iterator[None]:
        self._memory.at_once = False
        yield
        self._memory.at_once = True
        self._memory.run_all()

    def let_pass(self, seconds: float) -> None:
        self._memory.advance(seconds)

    def close(self) -> None:
        self.client.close()


World = OnCluster | InMemory


@pytest.fixture(scope="module")
def kafka_secured(kafka_parts: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mapping[str, str]]:
    """Start a secured broker, and yield its client properties."""
    secured = SecuredKafka(tmp_path_factory.mktemp("secured"))
    try:
        secured.start()
        yield secured.scram()
    finally:
        secured.stop()


@pytest.fixture(scope="module")
def kafka_3_7(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with of_version("3.7.0", tmp_path_factory) as kafka:
        yield kafka


@pytest.fixture(scope="module")
def kafka_4_2(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with of_version("4.2.0", tmp_path_factory) as kafka:
        yield kafka


@contextmanager
def of_version(version: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    broker = DevBroker(tmp_path_factory.mktemp("kafka"), version=version)
    try:
        yield broker.start()
    finally:
        broker.stop()


SLOW = [pytest.param(name, marks=pytest.mark.slow) for name in ("kafka_secured", "kafka_3_7", "kafka_4_2")]


@pytest.fixture(scope="module", params=["memory", "cluster", *SLOW])
def world(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    if request.param == "memory":
        made: World = InMemory()
    else:
        kafka = request.getfixturevalue(request.param if request.param.startswith("kafka_") else "kafka")
        made = OnCluster(request.getfixturevalue("module_clusters"), tmp_path_factory.mktemp("contract"), kafka)
    yield made
    made.close()


@pytest.fixture
def client(world: World) -> Client:
    return world.client


def until(world: World, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not is_so():
        assert time.monotonic() < deadline
        world.let_pass(0.5)


def test_arguments_and_results_survive_a_round_trip(client: Client) -> None:
    moment = datetime(2027, 1, 31, 9, tzinfo=UTC)
    handle = client.submit("contract_echo", 1, (2, 3), at=None, cost=Decimal("1.5"), moment=moment)
    assert handle.result(WITHIN_S) == [[1, [2, 3]], {"cost": Decimal("1.5"), "moment": moment}]
    assert client.submit(contract_handlers.contract_double, 21).result(WITHIN_S) == 42
    nothing = client.submit("contract_nothing")
    assert nothing.result(WITHIN_S) is None
    status = nothing.status()
    assert (status.key, status.state, status.error) == (nothing.key, TaskState.DONE, None)


def test_a_task_that_exhausts_its_attempts_is_dead_with_its_last_error(client: Client) -> None:
    handle = client.submit("contract_fails")
    with pytest.raises(
        TaskDead, match="3 attempts failed; last error: ConnectionError: no, not at attempt 3"
    ) as raised:
        handle.result(WITHIN_S)
    assert "in contract_fails\n" in str(raised.value)
    assert raised.value.was(ConnectionError)
    assert raised.value.was("OSError")
    status = handle.status()
    assert status.state is TaskState.DEAD
    assert status.error == "3 attempts failed; last error: ConnectionError: no, not at attempt 3"
    assert "in contract_fails\n" in status.traceback


def test_an_unserializable_result_raises_result_gone_but_the_task_is_done(client: Client) -> None:
    handle = client.submit(contract_handlers.contract_object)
    with pytest.raises(
        ResultGone, match=r"the return value of 'contract_object' cannot be sent: .* a builtins\.object cannot be sent"
    ):
        handle.result(WITHIN_S)
    assert handle.status().state is TaskState.DONE


def test_a_task_that_succeeds_on_a_retry_returns_its_result(client: Client, tmp_path: Path) -> None:
    assert client.submit("contract_third_time", str(tmp_path)).result(WITHIN_S) == 3


def test_a_handler_that_runs_too_long_is_dead(client: Client) -> None:
    with pytest.raises(TaskDead, match=r"'contract_endless' ran longer than its timeout_s of 0\.2"):
        client.submit("contract_endless").result(WITHIN_S)


def test_retry_later_is_waited_for(world: World, client: Client, tmp_path: Path) -> None:
    handle = client.submit("contract_later", str(tmp_path), 1.0)
    assert handle.result(WITHIN_S) == 2


@pytest.mark.parametrize("is_paid", [True, False])
def test_the_check_decides_about_a_cancelled_retry(world: World, client: Client, tmp_path: Path, is_paid: bool) -> None:
    handle = client.submit("contract_pays_later", str(tmp_path), is_paid)
    until(world, lambda: handle.status().state is TaskState.RETRYING and handle.status().due_ms)
    assert not (handle.cancel() and is_paid)
    handle.wait(WITHIN_S)
    assert handle.status().state is (TaskState.DONE if is_paid else TaskState.CANCELLED)
    assert len(noted(str(tmp_path))) == 1


def test_a_task_that_waits_for_its_next_attempt_can_be_cancelled(world: World, client: Client, tmp_path: Path) -> None:
    handle = client.submit("contract_later", str(tmp_path), 600.0)
    # The error and the due time come from Kafka, and may appear later than the state.
    until(world, lambda: handle.status().state is TaskState.RETRYING and handle.status().due_ms)
    assert handle.status().attempt == 1
    assert "RetryLater" in (handle.status().error or "")
    answer = handle.cancel()
    assert (answer.state, answer.attempt) == (CancelState.CANCELLED, 1)
    with pytest.raises(WasCancelled, match=f"task {handle.key} was cancelled"):
        handle.result(WITHIN_S)


@pytest.mark.parametrize(
    ("handler", "options", "words"),
    [
        ("contract_nobody", {}, "no node has a handler 'contract_nobody'; there are: "),
        ("contract_double", {"priority": "urgent"}, "priority 'urgent': use one of high, normal, low"),
        ("contract_double", {"guarantee": "twice"}, "guarantee 'twice': use one of"),
        ("contract_double", {"guarantee": "exactly-once"}, "needs a check"),
        ("contract_pays", {"guarantee": "at-most-once"}, "is exactly-once, so its tasks cannot be at-most-once"),
        ("contract_double", {"delay_s": -1.0}, "a delay of -1 s"),
        ("contract_double", {"delay_s": 1.0, "when_due": "soon"}, "when_due 'soon'"),
        ("contract_double", {"expires_s": -1.0}, "expires_s -1"),
        ("contract_double", {"unique": "x" * 1001}, "the unique value has 1001 characters"),
        ("contract_double", {"unique": "x", "unique_for_s": 1e10}, "unique_for_s is 1e"),
        ("contract_double", {"kind": "k" * 101}, "a kind of 101 characters"),
        ("contract_double", {"countdown": 5}, "did you mean 'delay_s'"),
    ],
)
def test_invalid_submits_are_refused_with_the_same_message(
    client: Client, handler: str, options: dict[str, Any], words: str
) -> None:
    with pytest.raises(Refused, match=words):
        client.options(**options).submit(handler, *([1] if handler != "contract_pays" else ["", True]))


def test_a_call_that_does_not_fit_its_handler_is_refused(client: Client) -> None:
    with pytest.raises(
        Refused, match=r"contract_double\(number\) cannot be called with these arguments: missing a required argument"
    ):
        client.submit("contract_double")
    with pytest.raises(Refused, match=r"contract_echo\(.*\) has no parameter 'countdown': did you mean"):
        client.submit("contract_echo", countdown=5)


def test_submit_many_error_reports_each_task(client: Client) -> None:
    with pytest.raises(Refused, match=r"2 of 2 tasks failed \(0 were stored\); the first is at index 0: ") as raised:
        client.submit_many("contract_double", [(1,), (2,)], guarantee="exactly-once")
    assert [answer.code for answer in raised.value.answers] == ["invalid", "invalid"]


def test_two_submits_with_one_reserved_key_create_one_task(client: Client, tmp_path: Path) -> None:
    (key,) = client.reserve(1)
    task = new_task("contract_nothing", [str(tmp_path)])
    tasks = [type(task)(handler=task.handler, arguments=task.arguments, key=one) for one in (key, key, 2**62)]
    answers = client.submit_tasks(tasks)
    assert [(one.key, one.code) for one in answers] == [(key, ""), (key, ""), (2**62, "invalid")]
    assert "was never issued" in (answers[2].error or "")
    client.wait([key], WITHIN_S)
    assert client.submit_tasks(tasks[:1])[0].error is None
    assert client.status(2**62).state is TaskState.UNKNOWN
    assert client.submit("contract_double", 1).result(WITHIN_S) == 2
    assert noted(tmp_path) == ["ran"]


def test_submits_with_one_unique_value_return_the_first_task(world: World, client: Client) -> None:
    value = uuid.uuid4().hex
    first = client.submit("contract_double", 1, unique=value)
    second = client.submit("contract_double", 2, unique=value)
    assert (first.is_new, second.is_new) == (True, False)
    assert (second.key, second.result(WITHIN_S)) == (first.key, 2)
    other = uuid.uuid4().hex
    brief = client.submit("contract_double", 1, unique=other, unique_for_s=0.001)
    brief.wait(WITHIN_S)
    until(world, lambda: client.submit("contract_double", 2, unique=other).key != brief.key)


def test_a_unique_value_is_refused_for_another_handler(client: Client) -> None:
    value, other = uuid.uuid4().hex, uuid.uuid4().hex
    first = client.submit("contract_double", 1, unique=value)
    with pytest.raises(Refused, match=f"belongs to task {first.key}, whose handler is not 'contract_nothing'"):
        client.submit("contract_nothing", unique=value)
    assert first.result(WITHIN_S) == 2
    tasks = [new_task("contract_double", [2], unique=other), new_task("contract_nothing", [], unique=other)]
    stored, refused = client.submit_tasks(tasks)
    assert (client.result(stored.key, WITHIN_S), refused.code) == (4, "unique-conflict")


def test_a_unique_value_can_be_freed_once_its_task_has_ended(world: World, client: Client) -> None:
    # Given
    value = uuid.uuid4().hex
    with world.nothing_begins("contract_double"):
        first = client.submit("contract_double", 1, unique=value)
        with pytest.raises(Refused, match=rf"task {first.key}, which has not ended: .*`quorate cancel {first.key}`"):
            client.free_unique(value)
    first.wait(WITHIN_S)
    assert client.submit("contract_double", 2, unique=value).key == first.key

    # When
    async def free() -> list[int]:
        async with world.async_client() as asking:
            return [await asking.free_unique(value), await asking.free_unique(value)]

    # Then
    assert asyncio.run(free()) == [first.key, 0]
    second = client.submit("contract_double", 3, unique=value)
    assert (second.is_new, second.result(WITHIN_S)) == (True, 6)


def test_a_delayed_task_reports_its_due_time_and_runs_then(client: Client, tmp_path: Path) -> None:
    at = datetime.now(UTC) + timedelta(hours=1)
    far = client.submit("contract_nothing", str(tmp_path), at=at, when_due="requeue")
    near = client.submit("contract_double", 4, delay_s=1.0)
    status = far.status()
    assert (status.state, status.when_due) == (TaskState.DELAYED, "requeue")
    assert status.due_ms == pytest.approx(at.timestamp() * 1000, abs=2)
    assert near.result(WITHIN_S) == 8
    assert far.cancel().state is CancelState.CANCELLED
    assert far.status().state is TaskState.CANCELLED
    assert noted(tmp_path) == []


def test_an_expired_task_never_starts(world: World, client: Client, tmp_path: Path) -> None:
    with world.nothing_begins("contract_nothing"):
        earliest_expiry = time.monotonic() + 0.19  # the expiry time is rounded to milliseconds
        late = client.submit("contract_nothing", str(tmp_path), expires_s=0.2)
        # A node also discards the expired tasks of a paused handler.
        assert late.status().state is TaskState.WAITING or time.monotonic() > earliest_expiry
        over = time.monotonic() + 0.3
        until(world, lambda: isinstance(world, InMemory) or time.monotonic() > over)
        world.let_pass(1.0)
    with pytest.raises(TaskDead, match=f"task {late.key} expired"):
        late.result(WITHIN_S)
    assert late.status().state is TaskState.EXPIRED
    assert noted(tmp_path) == []


def test_a_wait_timeout_lists_the_unfinished_tasks(client: Client) -> None:
    handle = client.submit("contract_double", 1, delay_s=60.0)
    with pytest.raises(WaitTimeout, match=rf"1 of 1 tasks did not finish within 0\.2 s \(keys {handle.key}\)"):
        handle.result(0.2)
    assert handle.cancel()
    assert client.cancel([handle.key, 2**62])[1].state is CancelState.UNKNOWN


def test_a_group_reports_counts_waits_and_yields_results(world: World, client: Client, tmp_path: Path) -> None:
    group = client.submit_many("contract_double", [(number,) for number in range(50)])
    assert group.wait(WITHIN_S) == TaskCounts(done=50)
    assert sorted(one.value for one in group.results(WITHIN_S)) == [2 * number for number in range(50)]
    late = client.submit("contract_later", str(tmp_path), 600.0)
    until(world, lambda: late.status().state is TaskState.RETRYING)
    mixed = client.group([*group.keys[:2], late.key, client.submit("contract_fails").key])
    until(world, lambda: mixed.progress() == TaskCounts(done=2, retrying=1, dead=1))
    assert Counter(one.state for one in mixed.cancel()) == {CancelState.TOO_LATE: 3, CancelState.CANCELLED: 1}
    ends = {one.key: type(one.error) for one in mixed.results(WITHIN_S)}
    assert list(map(ends.get, mixed.keys)) == [type(None), type(None), WasCancelled, TaskDead]


@pytest.mark.parametrize(("is_paid", "notes"), [(True, ["paid"]), (False, ["tried", "tried", "paid"])])
def test_the_check_of_an_exactly_once_task_is_asked_before_it_runs_again(
    client: Client, tmp_path: Path, is_paid: bool, notes: list[str]
) -> None:
    assert client.submit("contract_pays", str(tmp_path), is_paid).result(WITHIN_S) is None
    assert noted(tmp_path) == notes


def test_dead_tasks_can_be_listed_and_retried(client: Client, tmp_path: Path) -> None:
    handle = client.submit("contract_mended", str(tmp_path))
    handle.wait(WITHIN_S)
    chosen = DeadFilter(keys=(handle.key,))
    (found,) = [one for page in client.dead(chosen) for one in page.tasks]
    assert (found.handler, found.outcome, len(found.attempts)) == ("contract_mended", "dead", 1)
    assert found.attempts[0].error == "OSError: it is broken"
    (tmp_path / "mended").touch()
    (settled,) = [one for page in client.settle_dead("retry", chosen) for one in page.tasks]
    assert client.result(settled.new_key, WITHIN_S) == "well"
    (again,) = [one for page in client.settle_dead("retry", chosen) for one in page.tasks]
    assert again.error.startswith("already resolved")


@pytest.mark.parametrize(("is_paid", "notes"), [(True, ["paid"]), (False, ["tried", "paid"])])
def test_retrying_a_dead_exactly_once_task_asks_its_check_first(
    client: Client, tmp_path: Path, is_paid: bool, notes: list[str]
) -> None:
    handle = client.submit("contract_pays_once", str(tmp_path), is_paid)
    handle.wait(WITHIN_S)
    (settled,) = [one for page in client.settle_dead("retry", DeadFilter(keys=(handle.key,))) for one in page.tasks]
    assert client.result(settled.new_key, WITHIN_S) is None
    assert noted(tmp_path) == notes


def test_a_dead_task_is_retried_once_with_corrected_arguments(client: Client, tmp_path: Path) -> None:
    handle = client.options(tenant="corrected").submit("contract_mended", "nowhere")
    handle.wait(WITHIN_S)
    (tmp_path / "mended").touch()
    with pytest.raises(Refused, match="cannot be called with these arguments"):
        client.retry_dead(handle.key, {"directory": str(tmp_path)})
    new_key = client.retry_dead(handle.key, {"folder": str(tmp_path)})
    assert client.result(new_key, WITHIN_S) == "well"
    with pytest.raises(Refused, match="already retried or discarded"):
        client.retry_dead(handle.key, [str(tmp_path)])
    with pytest.raises(Refused, match="not in the dead-letter queue"):
        client.retry_dead(new_key, [])


def test_a_corrected_exactly_once_task_asks_its_check_first(client: Client, tmp_path: Path) -> None:
    handle = client.submit("contract_pays_once", str(tmp_path), True)
    handle.wait(WITHIN_S)
    client.wait([client.retry_dead(handle.key, [str(tmp_path), False])], WITHIN_S)
    assert noted(tmp_path) == ["paid"]


def test_a_task_is_described_and_found_by_its_tenant_in_every_state(world: World, client: Client) -> None:
    def tenant_of(key: int) -> str | None:
        description = client.status(key, describe=True).description
        return description and description.tenant

    ann = client.options(tenant="ann", kind="big")
    with world.nothing_begins("contract_nothing"):
        done = ann.submit("contract_nothing")
        until(world, lambda: tenant_of(done.key) == "ann")
        until(world, lambda: next(client.unfinished(tenant="ann")).tasks)
        (waiting,) = next(client.unfinished(tenant="ann")).tasks
        assert waiting.description == client.explain(done.key).description
        assert waiting.description.options == {"kind": "big", "tenant": "ann"}
    delayed = client.options(tenant="ann", delay_s=3600).submit("contract_nothing")
    dead, other = ann.submit("contract_fails"), client.options(tenant="bob").submit("contract_fails")
    client.wait([done.key, dead.key, other.key], WITHIN_S)
    until(world, lambda: [tenant_of(one.key) for one in (done, delayed, dead)] == ["ann"] * 3)
    assert client.status(dead.key).description is None
    (listed,) = [one for page in client.dead(DeadFilter(tenant="ann")) for one in page.tasks]
    assert listed.description == client.explain(dead.key).description
    assert (listed.key, listed.description.failed_attempts) == (dead.key, 3)
    until(
        world, lambda: {run.key for run in next(client.history(TaskFilter(tenant="ann"))).runs} == {done.key, dead.key}
    )
    assert client.cancel([delayed.key])[0]


def test_a_task_is_found_by_its_idempotency_key(client: Client) -> None:
    handle = client.submit("contract_nothing", unique="found")
    assert (client.find_unique("found"), client.find_unique("other"), client.find_unique("x" * 5000)) == (
        handle.key,
        0,
        0,
    )
    short = client.submit("contract_nothing", unique="short", unique_for_s=0)
    short.wait(WITHIN_S)
    assert client.find_unique("short") == 0


def test_an_alias_names_its_latest_task_and_the_retry_of_a_dead_one(client: Client) -> None:
    named = client.options(alias="invoice-7")
    first, dead = named.submit("contract_nothing"), named.submit("contract_fails")
    client.wait([first.key, dead.key], WITHIN_S)
    assert (dead.is_new, client.find_alias("invoice-7"), client.find_alias("other")) == (True, dead.key, 0)
    assert client.explain(dead.key).description.options == {"alias": "invoice-7"}
    (retried,) = [one for page in client.settle_dead("retry", DeadFilter(keys=(dead.key,))) for one in page.tasks]
    assert client.find_alias("invoice-7") == retried.new_key
    client.wait([retried.new_key], WITHIN_S)
    original, _ = (client.options(alias=alias, unique="once").submit("contract_nothing") for alias in "ab")
    assert (client.find_alias("a"), client.find_alias("b")) == (original.key, 0)
    original.wait(WITHIN_S)
    with pytest.raises(Refused, match="the alias has 256 characters"):
        client.options(alias="x" * 256).submit("contract_nothing")


def test_a_datetime_keeps_its_time_zone_as_an_argument_and_as_a_result(client: Client) -> None:
    summer = datetime(2026, 7, 1, 9, tzinfo=ZoneInfo("Europe/Berlin"))
    later = client.submit("contract_half_a_year_later", summer).result(WITHIN_S)
    assert (later.isoformat(), later.tzinfo) == ("2026-11-28T09:00:00+01:00", summer.tzinfo)


def test_cancelling_a_delayed_task_frees_a_value_that_is_unique_until_the_task_ends(client: Client) -> None:
    submit = client.options(unique="reminder", unique_for_s=0, delay_s=30 * 86_400).submit
    first = submit("contract_nothing")
    assert not submit("contract_nothing").is_new
    assert first.cancel()
    second = submit("contract_nothing")
    assert second.is_new
    assert second.cancel()


def test_many_tasks_cannot_share_one_unique_value(client: Client) -> None:
    with pytest.raises(Refused, match="the same unique to 2 tasks"):
        client.options(unique="one").submit_many("contract_double", [(1,), (2,)])


def test_history_lists_finished_runs_newest_first(world: World, client: Client) -> None:
    # Given
    fine, fails = client.submit("contract_double", 1, kind="once"), client.submit("contract_fails")
    client.wait([fine.key, fails.key], WITHIN_S)

    def found(limit: int = 200, **chosen: Any) -> list[RunView]:
        keys = (fine.key, fails.key)
        return [run for page in client.history(TaskFilter(keys=keys, **chosen), limit=limit) for run in page.runs]

    # When
    until(world, lambda: len(found()) == 4)
    runs = found(handler="contract_fails")

    # Then
    assert [(run.state, run.attempt) for run in runs] == [("dead", 3), ("failed", 2), ("failed", 1)]
    assert runs[0].error == "3 attempts failed; last error: ConnectionError: no, not at attempt 3"
    assert runs[1].ended_ms <= runs[1].again_ms <= runs[0].ended_ms
    assert found(limit=1, handler="contract_fails") == runs, "by pages of one run"
    (done,) = found(state="done")
    assert (done.key, done.handler, done.kind, done.attempt) == (fine.key, "contract_double", "once", 1)
    assert [run.attempt for run in found(error="AT ATTEMPT 2")] == [2]
    assert found(since_ms=runs[0].ended_ms + 1, state="dead") == []
    assert found(until_ms=runs[2].ended_ms, state="failed") == []
    with pytest.raises(Refused, match="state 'gone': use one of done, failed,"):
        found(state="gone")
    with pytest.raises(Refused, match="'there' is not a valid cursor"):
        next(iter(client.history(cursor="there")))


def test_a_task_is_explained_from_its_submit_to_its_end(world: World, client: Client, tmp_path: Path) -> None:
    # Given
    fails, late = client.submit("contract_fails"), client.submit("contract_later", str(tmp_path), 600.0)
    far = client.submit("contract_double", 1, delay_s=3600.0)
    fails.wait(WITHIN_S)
    until(world, lambda: late.status().state is TaskState.RETRYING and late.status().due_ms)

    # When
    until(world, lambda: len(client.explain(fails.key).runs) == 3 and client.explain(late.key).runs)
    dead, retried, delayed = (client.explain(handle.key) for handle in (fails, late, far))

    # Then
    assert (dead.state, dead.handler, [why.code for why in dead.whys]) == ("dead", "contract_fails", ["dead", "advice"])
    assert [run.attempt for run in dead.runs] == [3, 2, 1]
    assert [why.code for why in retried.whys] == ["retrying"]
    assert "attempt 1 failed: RetryLater" in retried.whys[0].sentence
    assert "The next attempt is at" in retried.whys[0].sentence
    assert (delayed.handler, [why.code for why in delayed.whys]) == ("contract_double", ["delayed"])
    assert [why.code for why in client.explain(2**62).whys] == ["unknown"]
    client.cancel([late.key, far.key])


def test_a_model_arrives_unchanged_or_is_refused(client: Client) -> None:
    doubled, price = Doubled(3), Price(1, 2)
    assert convert(client.submit("contract_model", doubled).result(WITHIN_S), Doubled) == doubled
    with pytest.raises(Refused, match="Price would not arrive as it was sent"):
        client.submit("contract_model", price)
    assert client.submit("contract_echo", price).result(WITHIN_S) == [[{"cents": 1}], {}]


def test_the_node_refuses_a_model_for_a_handler_that_the_client_has_not_imported(client: Client) -> None:
    task = new_task("contract_unknown_here", [Price(1, 2)])
    with pytest.raises(Refused, match="Price would not arrive as it was sent"):
        client.submit_call(replace(task, handler="contract_model"))
    assert client.submit_call(replace(task, handler="contract_echo")).result(WITHIN_S) == [[{"cents": 1}], {}]
    with pytest.raises(Refused, match="Price would not arrive as it was sent"):
        client.schedules.add("price", "contract_unknown_here", [Price(1, 2)], every_s=60)


def test_schedules_can_be_added_listed_paused_run_and_removed(world: World, client: Client, tmp_path: Path) -> None:
    name, schedules = uuid.uuid4().hex, client.schedules
    arguments = {"folder": str(tmp_path)}
    assert schedules.add(name, "contract_nothing", arguments, every_s=1)
    assert not schedules.add(name, "contract_nothing", arguments, every_s=1), "it is there"
    with pytest.raises(Refused, match=f"there is a schedule '{name}' with other content"):
        schedules.add(name, "contract_nothing", arguments, every_s=2)
    until(world, lambda: len(noted(tmp_path)) >= 2)
    schedules.pause(name)
    (view,) = schedules.list(name)
    assert (view.is_paused, view.handler, view.coming) == (True, "contract_nothing", ())
    assert view.fired >= 2
    assert schedules.run(name).result(WITHIN_S) is None
    schedules.remove(name)
    assert schedules.list(name) == []
    with pytest.raises(Refused, match=f"there is no schedule '{name}'"):
        schedules.pause(name)


def test_a_schedule_gives_its_handler_the_fire_time(client: Client, tmp_path: Path) -> None:
    name, at = uuid.uuid4().hex, datetime.now(UTC) + timedelta(days=300)
    arguments = {"folder": str(tmp_path)}
    with pytest.raises(Refused, match=r"contract_fired\(folder, fire_time\) cannot be called with these arguments"):
        client.schedules.add(name, "contract_fired", arguments, at=at)
    client.schedules.add(name, "contract_fired", arguments, at=at, time_argument="fire_time")
    client.schedules.run(name).wait(WITHIN_S)
    (fired,) = noted(tmp_path)
    assert datetime.fromisoformat(fired).utcoffset() == timedelta()
    client.schedules.remove(name)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"cron": "61 * * * *"}, "cron expression"),
        ({"cron": "@daily", "zone": "Mars"}, "unknown time zone 'Mars'"),
        ({}, "give exactly one of cron, every and at"),
        ({"every_s": 0.5}, "every must be 1 s to 366 days"),
    ],
)
def test_an_invalid_schedule_is_refused(client: Client, options: dict[str, Any], words: str) -> None:
    with pytest.raises(Refused, match=words):
        client.schedules.add("wrong", "contract_nothing", **options)
    with pytest.raises(Refused, match="no node has a handler 'contract_nobody'"):
        client.schedules.add("wrong", "contract_nobody", every_s=5)


def test_the_async_client_behaves_like_the_sync_client(world: World, tmp_path: Path) -> None:
    async def session() -> None:
        async with world.async_client() as client:
            assert await (await client.submit("contract_double", 21)).result(WITHIN_S) == 42
            assert await (await client.submit("contract_third_time", str(tmp_path))).result(WITHIN_S) == 3
            with pytest.raises(TaskDead, match="3 attempts failed"):
                await (await client.submit("contract_fails")).result(WITHIN_S)
            with pytest.raises(Refused, match="no node has a handler"):
                await client.submit("contract_nobody")
            group = await client.submit_many("contract_double", [(1,), (2,)])
            assert {one.value async for one in group.results(WITHIN_S)} == {2, 4}
            late = await client.submit("contract_double", 4, delay_s=1.0)
            assert await late.result(WITHIN_S) == 8
            gone = await client.submit("contract_double", 1, delay_s=600.0)
            assert (await gone.status()).state is TaskState.DELAYED
            assert await gone.cancel()
            with pytest.raises(WasCancelled):
                await gone.result(WITHIN_S)

    asyncio.run(session())
