"""Promises of `quorate.testing` beyond those that hold for every client (`tests/integration/clients/test_client_contract.py`)."""

from __future__ import annotations

import asyncio
import atexit
import logging
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

from quorate import (
    AsyncClient,
    Client,
    NewTask,
    Refused,
    RetryLater,
    SettingsError,
    TaskCounts,
    TaskDead,
    TaskState,
    WaitTimeout,
    handler,
)
from quorate.cluster.testing.task_runs import POLL_S, drive
from quorate.testing import AsyncMemoryClient, MemoryClient, SubmittedTask, in_memory

WITHIN_S = 20.0
nobody = socket.socket()  # has a port, and accepts no connection
nobody.bind(("127.0.0.1", 0))
atexit.register(nobody.close)
ADDRESS = f"127.0.0.1:{nobody.getsockname()[1]}"
app = Client(ADDRESS)  # as a program has one at the top of its module
async_app = AsyncClient(ADDRESS)
effects: list[object] = []


@handler
def memory_add(a: int, b: int = 0) -> int:
    effects.append(a + b)
    return a + b


@handler
async def memory_add_awaited(a: int, b: int) -> int:
    await asyncio.sleep(0)
    return a + b


@handler
def memory_countdown(number: int) -> None:
    """Submits the next one itself."""
    effects.append(number)
    if number:
        app.submit(memory_countdown, number - 1)


@handler
def memory_asks(number: int) -> int:
    """Needs another task."""
    value: int = app.submit(memory_add, number, 1).result()
    return sum(one.value for one in app.submit_many(memory_add, [(value,), (1,)]).results())


@handler
def memory_fails() -> None:
    raise ValueError("broken on purpose")


@handler
def memory_polls() -> str:
    effects.append("asked")
    if len(effects) < 3:
        raise RetryLater(60.0)
    return "ready"


def memory_never(order: int) -> bool:
    effects.append("checked")
    return False


@handler(guarantee="exactly-once", check=memory_never, check_when="always")
def memory_pays(order: int) -> None:
    effects.append("paid")


@handler(timeout_s=WITHIN_S)
def memory_meets(barrier_parties: int) -> None:
    meeting.wait(WITHIN_S)


meeting = threading.Barrier(2)


@pytest.fixture(autouse=True)
def _no_effects() -> None:
    effects.clear()


@pytest.fixture
def recorded() -> Iterator[MemoryClient]:
    with in_memory() as client:
        yield client


@pytest.fixture
def at_once() -> Iterator[MemoryClient]:
    with in_memory(at_once=True) as client:
        yield client


def test_what_the_program_submits_is_recorded_in_its_own_words(recorded: MemoryClient) -> None:
    handle = app.options(delay_s=5.0, unique="order:7").submit(memory_add, 1, b=2)
    app.submit("memory_add", 3, unique="order:7")
    assert recorded.submitted == [
        SubmittedTask("memory_add", (1,), {"b": 2}, {"delay_s": 5.0, "unique": "order:7"}, handle.key)
    ]
    assert str(recorded.submitted[0]) == "memory_add(1, b=2)"
    assert effects == []


def test_the_test_runs_what_is_due_or_one_task_at_any_time(recorded: MemoryClient) -> None:
    late = app.submit("memory_add", 1, delay_s=3600)
    app.submit("memory_countdown", 2)
    app.submit("memory_fails")
    counts = recorded.run_all()
    assert (counts, effects) == (TaskCounts(done=3, dead=1), [2, 1, 0])
    recorded.run(late)
    assert (late.result(), effects[3:]) == (1, [1])
    with pytest.raises(LookupError, match="task 4711 was not submitted"):
        recorded.run(4711)


def test_a_task_with_a_check_runs_before_its_time_too(recorded: MemoryClient) -> None:
    recorded.run(app.submit("memory_pays", 1, delay_s=60))
    assert effects == ["checked", "paid"]


def test_who_waits_for_what_nobody_runs_hears_at_once_what_to_do(recorded: MemoryClient) -> None:
    group = app.submit_many("memory_add", [(1,), (2,)])
    for wait in (group[0].result, group.wait, lambda: list(group.results())):
        with pytest.raises(WaitTimeout, match=r"only records tasks.*run_all"):
            wait()
    assert app.status(group.keys[0]).state is TaskState.WAITING


def test_a_test_can_run_the_tasks_of_a_group_between_reading_their_results(recorded: MemoryClient) -> None:
    group = app.submit_many("memory_add", [(1,), (2,), (3,)])
    results = group.results()
    for value, key in enumerate(group.keys, 1):
        recorded.run(key)
        assert next(results).value == value


def test_time_passes_when_the_test_says_so(recorded: MemoryClient) -> None:
    late = app.submit("memory_add", 1, delay_s=60)
    app.schedules.add("often", "memory_add", [2], every_s=20)
    assert recorded.run_all() == TaskCounts()
    recorded.advance(59)
    assert (len(recorded.submitted), late.status().state) == (3, TaskState.DELAYED)
    recorded.advance(1)
    assert recorded.run_all() == TaskCounts(done=4)
    assert sorted(map(str, effects)) == ["1", "2", "2", "2"]


def test_its_clock_can_begin_at_any_time() -> None:
    with in_memory(at_once=True, now=datetime(2027, 1, 31, 1, 59, tzinfo=UTC)) as client:
        client.schedules.add("nightly", "memory_add", [1], cron="0 2 * * *")
        client.advance(59)
        assert effects == []
        client.advance(1)
        assert effects == [1]


def test_a_task_that_asks_to_be_run_later_is_run_when_the_clock_says_so(at_once: MemoryClient) -> None:
    handle = app.submit("memory_polls")
    assert (effects, handle.status().state) == (["asked"], TaskState.RETRYING)
    at_once.advance(60)
    assert effects == ["asked"] * 2
    assert handle.result(timeout_s=61) == "ready"


def test_handlers_submit_tasks_and_wait_for_them(at_once: MemoryClient) -> None:
    assert app.submit("memory_asks", 5).result() == 7
    app.submit("memory_countdown", 2000)  # not two thousand calls deep
    assert effects[-1] == 0


def test_handlers_get_what_they_wait_for_also_where_tasks_are_recorded(recorded: MemoryClient) -> None:
    handle = app.submit("memory_asks", 5)
    recorded.run(handle)
    assert handle.result() == 7


def test_a_client_at_the_top_of_a_module_goes_back_to_its_cluster() -> None:
    with in_memory(at_once=True):
        before = app.submit("memory_add", 1)
        within = Client()
        assert within.result(before.key) == 1
    brief = Client(ADDRESS)
    assert type(app._transport.call) is type(brief._transport.call), "over gRPC, as one that was never moved"
    assert within._transport.call.__self__ is not app._transport.call.__self__  # type: ignore[attr-defined]
    with pytest.raises(SettingsError, match="no API address given"):
        Client()


def test_a_client_of_its_own_leaves_the_others_alone(at_once: MemoryClient) -> None:
    alone = MemoryClient()
    alone.submit("memory_add", 1)
    assert (len(alone.submitted), at_once.submitted, effects) == (1, [], [])
    alone.at_once = True
    alone.submit("memory_add", 2)
    assert effects == [1, 2]


def test_no_two_tests_have_a_key_in_common() -> None:
    """A check may find what another test has noted in a data base that both use."""
    keys = [key for _ in range(20) for key in MemoryClient().submit_many("memory_add", [(1,)] * 100).keys]
    assert len(set(keys)) == 2000
    assert max(keys) < 2**53, "a browser can read it"


def test_coroutines_have_the_same_cluster_and_their_own_loop(recorded: MemoryClient) -> None:
    async def test() -> None:
        client = AsyncMemoryClient(cluster=recorded.cluster)
        handle = await async_app.submit("memory_add_awaited", 1, 2)
        assert [str(task) for task in client.submitted] == ["memory_add_awaited(1, 2)"]
        await client.advance(5)
        assert await client.run_all() == TaskCounts(done=1)
        assert await handle.result() == 3
        client.at_once = True
        assert await (await async_app.submit("memory_asks", 5)).result() == 7
        assert app.submit("memory_add_awaited", 1, 1).result() == 2, "also from a program that blocks its loop"

    asyncio.run(test())


def test_threads_of_a_program_do_not_wait_for_each_other(at_once: MemoryClient) -> None:
    with ThreadPoolExecutor(2) as pool:
        handles = list(pool.map(lambda _: app.submit("memory_meets", 2), range(2)))
        assert [handle.result() for handle in handles] == [None, None]
        first = pool.submit(app.submit, "memory_meets", 2)
        while not at_once.submitted[2:]:
            assert not first.done()
        waiting = pool.submit(app.result, at_once.submitted[2].key)  # another thread runs it
        meeting.wait(WITHIN_S)
        assert waiting.result(WITHIN_S) is None


def test_a_task_that_another_thread_is_about_to_start_is_waited_for(recorded: MemoryClient) -> None:
    handle, runs = recorded.submit("memory_meets", 1), recorded.cluster.runs
    recorded.at_once = True
    taken = runs.take_due()  # as by a submit in another thread
    waiting = runs.wait_for([handle.key], WITHIN_S)
    assert next(waiting, None) == POLL_S
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(drive, runs.run_submitted(taken))
        meeting.wait(WITHIN_S)
        running.result(WITHIN_S)
    assert list(waiting) == []
    assert handle.status().state is TaskState.DONE


def test_a_handler_that_fails_leaves_its_reason_in_the_log(
    at_once: MemoryClient, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.WARNING):
        handle = app.submit("memory_fails")
    assert (
        "of handler 'memory_fails' failed permanently: 10 attempts failed; last error: ValueError: broken"
        in caplog.text
    )
    with pytest.raises(TaskDead, match="broken on purpose"):
        handle.result()


def test_an_interrupt_of_the_test_is_no_failure_of_the_task(
    recorded: MemoryClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Impatient(list[object]):
        def append(self, _: object) -> None:
            raise KeyboardInterrupt

    handle = app.submit("memory_add", 1)
    monkeypatch.setitem(globals(), "effects", Impatient())
    with pytest.raises(KeyboardInterrupt):
        recorded.run_all()
    monkeypatch.undo()
    assert recorded.run_all() == TaskCounts(done=1)
    assert handle.result() == 1


def test_what_only_a_cluster_has_is_refused(recorded: MemoryClient) -> None:
    with pytest.raises(Refused, match="Limits is not supported by the in-memory cluster, which has only tasks"):
        app.limits()
    assert [node.ready for node in app.nodes()] == [True]
    assert app.output(1) is None


def test_malformed_arguments_are_refused_as_on_a_node() -> None:
    with MemoryClient() as client:
        (answer,) = client.submit_tasks([NewTask(handler="memory_add", arguments=b"[1, 2]")])
    assert (answer.code, "malformed" in answer.error) == ("invalid", True)
