"""`after`, `run_if` and `on_dead` behave the same in memory and on three nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorate import AsyncClient, Client, DeadFilter, Refused, ResultGone, TaskDead, TaskState, WasCancelled
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.testing import AsyncMemoryClient, MemoryClient, in_memory
from tests import waiting
from tests.integration.dependencies import handlers
from tests.integration.dependencies.handlers import after_keys, after_order, after_part, after_values, noted
from tests.shared_broker import new_prefix

pytestmark = [pytest.mark.integration, pytest.mark.timeout(240)]

WITHIN_S = 60.0
HOUR_S = 3600.0


@pytest.fixture(scope="module", params=["cluster", "memory"])
def client(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    if request.param == "memory":
        with in_memory(at_once=True) as replacement:
            yield replacement
        return
    kafka, prefix = request.getfixturevalue("kafka"), new_prefix()
    cluster = LocalCluster(tmp_path_factory.mktemp("after"), 3, (handlers.__name__,), kafka=kafka, prefix=prefix)
    try:
        with Client(",".join(node["api"] for node in cluster.up()["nodes"]), timeout_s=WITHIN_S) as connected:
            yield connected
    finally:
        cluster.down()


@pytest.fixture
def broken(tmp_path: Path) -> Path:
    """Return a file that makes `after_part` fail while it exists."""
    (tmp_path / "broken").touch()
    return tmp_path / "broken"


def until(find: Callable[[], object]) -> None:
    waiting.until(find, within_s=WITHIN_S)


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
    [why] = waiting.until(lambda: [why for why in client.explain(child).whys if why.code == "waiting-parents"])
    assert f"limit:after-seat is held by task {parent.key} on node" in why.sentence
    assert "deadlock" in why.sentence
    parent.cancel(kill=True)
    assert client.result(child, WITHIN_S) == "done"
