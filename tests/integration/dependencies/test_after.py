"""`after`, `run_if` and `on_dead` behave the same in memory and on three nodes."""

from __future__ import annotations

import asyncio
import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate import AsyncClient, Client, DeadFilter, Refused, ResultGone, TaskCounts, TaskDead, TaskState, WasCancelled
from quorate.cluster.cli.main import app
from quorate.outbox import Outbox
from quorate.testing import AsyncMemoryClient, MemoryClient, in_memory
from quorate.views import DependenciesView, DependentsView
from tests.integration.dependencies import handlers
from tests.integration.dependencies.handlers import after_keys, after_order, after_part, after_values, noted
from tests.waiting import until

pytestmark = pytest.mark.timeout(240)

WITHIN_S = 60.0
HOUR_S = 3600.0


@pytest.fixture(scope="module", params=["cluster", "memory"])
def client(request: pytest.FixtureRequest) -> Iterator[Client]:
    if request.param == "memory":
        with in_memory(at_once=True) as replacement:
            yield replacement
    else:
        yield request.getfixturevalue("module_clusters").start(3, [handlers.__name__]).client


@pytest.fixture
def broken(tmp_path: Path) -> Path:
    """Return a file that makes `after_part` fail while it exists."""
    (tmp_path / "broken").touch()
    return tmp_path / "broken"


def settle(client: Client, verb: str, key: int) -> int:
    [settled] = (task for page in client.settle_dead(verb, DeadFilter(keys=(key,))) for task in page.tasks)
    assert not settled.error
    return settled.new_key


def explained(client: Client, key: int) -> str:
    return " ".join(why.sentence for why in client.explain(key).whys if why.code == "after")


def test_a_task_gets_the_keys_and_results_of_its_dependencies_in_the_given_order(client: Client) -> None:
    late, parts = client.reserve(1)[0], client.submit_many(after_part, [(number,) for number in range(50)])
    single = client.submit(after_part, "single")
    options = client.options(after=[late, single, parts, single.key])
    keys, values = options.submit(after_keys), options.submit(after_values)
    parts.wait(WITHIN_S)
    until(lambda: f"the task runs after task {late} (never submitted" in explained(client, keys.key))
    assert keys.status().state is TaskState.WAITING
    client.options(key=late).submit(after_part, "late")
    assert keys.result(WITHIN_S) == [late, single.key, *parts.keys, single.key]
    assert values.result(WITHIN_S) == ["late", "single", *range(50), "single"]


def test_reused_options_keep_the_dependencies_of_an_iterator(client: Client) -> None:
    parts = client.submit_many(after_part, [(1,), (2,)])
    for later in (client.options(after=iter(parts.keys)), client.options(after=[iter(parts.keys)])):
        assert [later.submit(after_keys).result(WITHIN_S) for _ in range(2)] == [list(parts.keys)] * 2


def test_a_dependent_fails_once_if_a_check_has_completed_its_dependency_without_a_result(client: Client) -> None:
    paid = client.submit(handlers.after_paid_earlier)
    dependent = client.options(after=paid).submit(handlers.after_values_with_retries)
    with pytest.raises(ResultGone, match="no run has stored a return value"):
        paid.result(WITHIN_S)
    with pytest.raises(TaskDead, match=f"cannot bring back a result.*task {paid.key} succeeded, but its result"):
        dependent.result(WITHIN_S)
    [dead] = (task for page in client.dead(DeadFilter(keys=(dependent.key,))) for task in page.tasks)
    assert len(dead.attempts) == 1


def test_a_task_after_no_tasks_runs_immediately(client: Client) -> None:
    assert client.options(after=client.submit_many(after_part, [])).submit(after_values).result(WITHIN_S) == []


def test_the_asyncio_client_submits_a_dependent(client: Client) -> None:
    async def submit() -> list:
        is_in_memory = isinstance(client, MemoryClient)
        addresses = "" if is_in_memory else ",".join(node.api for node in client.nodes())
        async with AsyncMemoryClient(cluster=client.cluster) if is_in_memory else AsyncClient(addresses) as other:
            parts = await other.submit_many(after_part, [(1,), (2,)])
            last = await other.options(after=parts).submit(after_keys)
            return [await last.result(WITHIN_S) == list(parts.keys), await parts.values(WITHIN_S)]

    assert asyncio.run(submit()) == [True, [1, 2]]


@pytest.mark.parametrize("ending", ["failed permanently", "was cancelled", "expired"])
def test_each_condition_meets_each_failure(client: Client, broken: Path, ending: str) -> None:
    good, [never, key] = client.submit(after_part, 1), client.reserve(2)
    dependents = {
        run_if: client.options(after=[good, key], run_if=run_if).submit(after_keys)
        for run_if in ("succeeded", "finished", "failed")
    }
    match ending:
        case "failed permanently":
            client.options(key=key).submit(after_part, 2, str(broken))
        case "was cancelled":
            assert client.options(key=key, after=never).submit(after_part, 2).cancel()
        case "expired":
            client.options(key=key, after=never, expires_s=0.2).submit(after_part, 2)
            if isinstance(client, MemoryClient):
                client.advance(1.0)
    with pytest.raises(TaskDead, match=f"task {key} had to succeed first and {ending}"):
        dependents["succeeded"].result(WITHIN_S)
    assert dependents["finished"].result(WITHIN_S) == dependents["failed"].result(WITHIN_S) == [good.key, key]
    with pytest.raises(TaskDead) as raised:
        client.group([good.key, key]).values(WITHIN_S)
    assert raised.value.__notes__ == [f"This is the error of task {key}."]


def test_a_task_for_failures_is_cancelled_if_there_is_none(client: Client) -> None:
    with pytest.raises(WasCancelled):
        client.options(after=client.submit(after_part, 1), run_if="failed").submit(after_keys).result(WITHIN_S)


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0), (1, 2, 0)])
def test_retrying_a_dead_chain_in_any_order_completes_it(client: Client, broken: Path, order: tuple[int, ...]) -> None:
    parts = client.submit_many(after_part, [(1,), (2, str(broken))])
    middle = client.options(after=parts).submit(after_values)
    last = client.options(after=middle).submit(after_values)
    last.wait(WITHIN_S)
    broken.unlink()
    dead = parts.keys[1], middle.key, last.key
    retries = {position: settle(client, "retry", dead[position]) for position in order}
    assert client.result(retries[2], WITHIN_S) == [[1, 2]]


@pytest.mark.parametrize("verb", ["discard", "retry"])
def test_a_retry_dies_again_if_its_dependency_is_discarded_or_dies_again(
    client: Client, broken: Path, verb: str
) -> None:
    part = client.submit(after_part, 1, str(broken))
    last = client.options(after=part).submit(after_keys)
    last.wait(WITHIN_S)
    retry = settle(client, "retry", last.key)
    until(lambda: f"`quorate dead retry {part.key}`" in explained(client, retry))
    blamed = settle(client, verb, part.key) or part.key
    with pytest.raises(TaskDead, match=f"task {blamed} had to succeed"):
        client.result(retry, WITHIN_S)


def test_a_retry_takes_the_place_of_a_dependency_under_every_condition(client: Client, broken: Path) -> None:
    part, [late] = client.submit(after_part, 1, str(broken)), client.reserve(1)
    finished, failed = (
        client.options(after=[part, late], run_if=name).submit(after_values) for name in ("finished", "failed")
    )
    part.wait(WITHIN_S)
    broken.unlink()
    settle(client, "retry", part.key)
    client.options(key=late).submit(after_part, 2)
    assert finished.result(WITHIN_S) == [1, 2]
    with pytest.raises(WasCancelled):
        failed.result(WITHIN_S)


def test_a_retry_dies_again_if_the_first_of_its_dead_dependencies_is_discarded(client: Client, broken: Path) -> None:
    parts = client.submit_many(after_part, [(1, str(broken)), (2, str(broken))])
    last = client.options(after=parts).submit(after_keys)
    last.wait(WITHIN_S)
    retry = settle(client, "retry", last.key)
    until(lambda: "retry each of them" in explained(client, retry))
    settle(client, "discard", parts.keys[0])
    with pytest.raises(TaskDead, match=f"task {parts.keys[0]} had to succeed"):
        client.result(retry, WITHIN_S)


def test_the_unused_key_of_a_duplicate_leads_to_its_original(client: Client, tmp_path: Path) -> None:
    outbox, connect, lasts = Outbox(client), lambda: sqlite3.connect(tmp_path / "outbox.db"), []
    with closing(connect()) as connection:
        outbox.create_table(connection)
        for numbers in ([(1,), (2,)], [(1,), (2,), (3,)]):
            connection.execute("BEGIN")
            keys = outbox.submit_many(connection, after_part, numbers, unique_scope="outbox")
            lasts.append(outbox.options(after=keys).submit(connection, after_values))
            connection.commit()
            outbox.relay(connect).run_once()
    assert [client.result(key, WITHIN_S) for key in lasts] == [[1, 2], [1, 2, 3]]
    with pytest.raises(WasCancelled, match=f"key {keys[0]} was not used, because its task is a duplicate of task"):
        client.result(keys[0], WITHIN_S)


def test_the_key_of_a_duplicate_is_used_up(client: Client) -> None:
    original, [key] = client.options(unique="used up").submit(after_part, 1), client.reserve(1)
    duplicate = client.options(key=key, unique="used up")
    assert duplicate.submit(after_part, 1).key == original.key
    original.wait(WITHIN_S)
    client.free_unique("used up")
    assert duplicate.submit(after_part, 1).key == original.key
    assert client.options(unique="used up").submit(after_part, 2).result(WITHIN_S) == 2
    with pytest.raises(Refused, match=f"as a duplicate of task {original.key}: reserve another key"):
        client.options(key=key).submit(after_part, 3)


def test_cancelling_with_dependents_cancels_the_whole_job_and_nothing_else(client: Client, tmp_path: Path) -> None:
    folder, [never] = str(tmp_path), client.reserve(1)
    chain = [client.options(after=never).submit(after_order, folder, 0)]
    for number in range(1, 11):
        chain.append(
            client.options(after=chain[-1], delay_s=HOUR_S * (number == 5)).submit(after_order, folder, number)
        )
    other = client.options(after=never).submit(after_keys)
    chain.append(client.options(after=[chain[3], other], run_if="failed").submit(after_keys))
    expected = DependentsView(keys=(chain[4].key, chain[-1].key), count=2)
    until(lambda: client.explain(chain[3].key, with_dependents=True).dependents == expected)  # the search is bounded
    delayed = DependentsView(keys=(chain[5].key,), count=1)
    until(lambda: client.explain(chain[4].key, with_dependents=True).dependents == delayed)
    answers = client.cancel([chain[0].key], dependents=True)
    assert answers[0].key == chain[0].key
    assert sorted(one.key for one in answers if one) == [one.key for one in chain]
    assert client.group([one.key for one in chain]).progress().cancelled == len(chain)
    assert (other.status().state, noted(folder)) == (TaskState.WAITING, [])
    assert client.cancel([chain[0].key], dependents=True) == [answers[0]]


def test_a_failed_job_is_shown_and_completed_from_its_last_task(client: Client, broken: Path) -> None:
    parts = client.submit_many(after_part, [(1,), (2, str(broken)), (3, str(broken))])
    middle = client.options(after=parts, run_if="finished").submit(after_values)
    last = client.options(after=middle).submit(after_values)
    last.wait(WITHIN_S)
    expected = DependenciesView(counts=TaskCounts(done=1, dead=2), dead=tuple(parts.keys[1:]))
    until(lambda: client.explain(middle.key).dependencies == expected)
    until(lambda: f"quorate dead retry {last.key} --with-dependencies" in str(client.explain(last.key).whys))
    client.wait([again := settle(client, "retry", parts.keys[1])], WITHIN_S)
    assert client.dead_dependencies([last.key]) == [*sorted([parts.keys[2], again]), middle.key]
    broken.unlink()
    retries = {task.key: task.new_key for page in client.retry_job([last.key]) for task in page.tasks}
    assert client.result(retries[last.key], WITHIN_S) == [[1, 2, 3]]
    assert not any(task.new_key for page in client.retry_job([last.key]) for task in page.tasks)


@pytest.mark.parametrize("client", ["cluster"], indirect=True)
def test_the_commands_show_retry_and_cancel_a_job(client: Client, broken: Path) -> None:
    def quorate(*words: object) -> str:
        result = CliRunner().invoke(app, [*map(str, words), "--api", client.nodes()[0].api])
        assert result.exit_code == 0, result.output
        return result.stdout

    part, [never] = client.submit(after_part, 1, str(broken)), client.reserve(1)
    last = client.options(after=part).submit(after_values)
    waiting = client.options(after=[last, never]).submit(after_keys)
    last.wait(WITHIN_S)
    until(
        lambda: f"dependencies 1 dead\n  dead: {part.key}\ndependents {waiting.key}\n" in quorate("explain", last.key)
    )
    broken.unlink()
    retried = json.loads(quorate("dead", "retry", last.key, "--with-dependencies", "--json"))
    assert sorted(one["key"] for one in retried["done"]) == [part.key, last.key]
    client.wait([one["new_key"] for one in retried["done"]], WITHIN_S)
    until(lambda: "dependencies 1 done, 1 waiting\n" in quorate("explain", waiting.key))
    assert quorate("cancel", never, "--dependents") == f"{never} cancelled\n{waiting.key} cancelled\n"


def test_a_delayed_dependent_waits_for_both(client: Client) -> None:
    [key] = client.reserve(1)
    soon = client.options(after=key, delay_s=0.1, tenant="a", priority="high").submit(after_keys)
    late = client.options(after=key, delay_s=HOUR_S).submit(after_keys)
    if isinstance(client, MemoryClient):
        client.advance(1.0)
    until(lambda: soon.status().state is TaskState.WAITING and explained(client, soon.key))
    client.options(key=key).submit(after_part, 1)
    assert soon.result(WITHIN_S) == [key]
    assert late.status().state is TaskState.DELAYED


def test_a_repeated_parent_repeats_neither_the_parts_nor_the_last_task(client: Client) -> None:
    first, second = (client.submit(handlers.after_split, 5).result(WITHIN_S) for _ in range(2))
    assert first == second
    assert client.result(first[-1], WITHIN_S) == [0, 1, 2, 3, 4]


def test_a_dead_task_is_reported_to_its_hook_whatever_the_cause(client: Client, tmp_path: Path, broken: Path) -> None:
    folder = str(tmp_path)
    client.submit(after_order, folder, 1).result(WITHIN_S)
    assert client.options(delay_s=HOUR_S).submit(after_order, folder, 2).cancel()
    failed = client.options(tenant="acme").submit(after_order, folder, 3, is_broken=True)
    until(lambda: noted(folder))
    part = client.submit(after_part, 1, str(broken))
    skipped = client.options(after=part).submit(after_order, folder, 4)
    until(lambda: len(noted(folder)) > 1)
    never_run = f"the task was not run, because task {part.key} had to succeed first and failed permanently"
    assert noted(folder) == [
        [failed.key, [3], {"is_broken": True}, "ValueError: order 3 is broken", "acme"],
        [skipped.key, [4], {}, never_run, ""],
    ]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"after": 1 << 60}, "never issued"),
        ({"after": None}, "after has None: expected a task's handle or key"),
        ({"after": [1, "2"]}, "after has '2'"),
        ({"after": True}, "after has True"),
        ({"after": 1, "run_if": "done"}, "use one of succeeded, finished, failed"),
        ({"run_if": "failed"}, "also set after"),
        ({"after": 1, "order_key": "a"}, "cannot be combined with order_key"),
        ({"after": 1, "debounce_key": "a"}, "cannot be combined with debounce_key"),
        ({"after": range(1, 1_000_002)}, "limited to 1,000,000 tasks"),
        ({"after": range(1, 200_004, 2)}, "100,000 runs"),
    ],
)
def test_invalid_options_are_refused(client: Client, options: dict, message: str) -> None:
    with pytest.raises(Refused, match=message):
        client.options(**options).submit(after_keys)


def test_a_task_cannot_run_after_itself(client: Client) -> None:
    [key] = client.reserve(1)
    with pytest.raises(Refused, match="after itself"):
        client.options(key=key, after=[key]).submit(after_keys)


@pytest.mark.parametrize("client", ["cluster"], indirect=True)
def test_a_parent_that_holds_the_limit_of_its_subtask_is_named_as_a_deadlock(client: Client) -> None:
    [child] = client.reserve(1)
    parent = client.submit(handlers.seated_parent, child)
    [why] = until(lambda: [why for why in client.explain(child).whys if why.code == "waiting-parents"])
    assert f"limit:after-seat is held by task {parent.key} on node" in why.sentence
    assert "deadlock" in why.sentence
    parent.cancel(kill=True)
    assert client.result(child, WITHIN_S) == "done"
