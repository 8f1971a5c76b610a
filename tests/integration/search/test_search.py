"""Searches give the same answers on three voters with workers, and in the in-memory cluster."""

import asyncio
import json
import uuid
from contextlib import contextmanager
from itertools import count

import pytest

from quorate import AsyncClient, DeadFilter, Refused, TaskQuery, TaskState, new_task, testing
from quorate.cluster.kafka.queries.search import read_topic
from quorate.cluster.values.formats.history_block import decode_block
from quorate.cluster.values.log.topics import history_topic
from tests.integration.search import search_handlers
from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(180)

ORDERS = count(47_110_000)


@pytest.fixture(scope="module")
def cluster(module_clusters):
    return module_clusters.start(3, [search_handlers.__name__], handlers_on="workers")


@pytest.fixture(params=["memory", "cluster"])
def client(request):
    if request.param == "cluster":
        yield request.getfixturevalue("cluster").client
    else:
        with testing.in_memory(at_once=True) as client:
            yield client


@pytest.fixture
def order():
    return next(ORDERS)


@contextmanager
def held_back(client):
    """Keep the tasks of the handler `held_back` from starting."""
    if isinstance(client, testing.MemoryClient):
        client.at_once = False
        yield
    else:
        client.pause("handler:held_back")
        yield
        client.resume("handler:held_back")


def found(client, query, **options):
    return [task for page in client.search(query, **options) for task in page.tasks]


def keys(client, query, **options):
    return sorted(task.key for task in found(client, query, **options))


def test_one_search_finds_an_order_in_every_state(client, order):
    done, dead = client.submit("confirm_order", order, to="ann"), client.submit("refuse", order)
    retrying, delayed = client.submit("postpone_order", order), client.submit("confirm_order", order, delay_s=3600)
    client.submit("confirm_order", order + 1_000_000)
    client.wait([done.key, dead.key], WITHIN_S)
    until(lambda: retrying.status().due_ms, "the retry is stored")
    with held_back(client):
        waiting = client.submit("held_back", order)
        tasks = {task.key: task for task in found(client, f" {order} ")}
        for task in tasks.values():
            assert keys(client, f"{order} state:{task.state.value}") == [task.key]
    assert {key: task.state.value for key, task in tasks.items()} == {
        done.key: "done",
        dead.key: "dead",
        retrying.key: "retrying",
        delayed.key: "delayed",
        waiting.key: "waiting",
    }
    assert tasks[done.key].description.arguments_text == f"{order}, to='ann'"
    assert [key for key, task in sorted(tasks.items()) if task.due_ms] == sorted([retrying.key, delayed.key])
    assert [key for key, task in sorted(tasks.items()) if task.ended_ms] == sorted([done.key, dead.key])


def test_every_node_finds_a_running_task_and_finds_it_as_soon_as_it_is_done(cluster, order, tmp_path):
    task = cluster.client.submit("hold_order", order, str(tmp_path / "go"))
    clients = [cluster.connect(api) for api in cluster.apis]
    for client in clients:
        until(lambda client=client: keys(client, f"{order} state:running") == [task.key], "the task is running")
    (tmp_path / "go").touch()
    task.result(WITHIN_S)
    for client in clients:
        assert [each.state for each in found(client, str(order))] == [TaskState.DONE]


def test_each_term_narrows_the_search(client, order):
    tenant, alias = f"Größe-{order}", f"invoice {order}"
    one = client.options(tenant=tenant, alias=alias, tags=["a", f"o:{order}"]).submit(
        "confirm_order", order, to="ÄNN\\O'Hara\""
    )
    dead, flaky = client.submit("refuse", order), client.submit("call_gateway", order)
    client.wait([one.key, dead.key, flaky.key], WITHIN_S)
    for query, expected in {
        f"tenant:{tenant}": [one],
        f"größe-{order}": [one],
        f'alias:"{alias}"': [one],
        f"tag:o:{order} tag:a": [one],
        f"tag:o:{order} tag:b": [],
        f"{order} to='änn\\o'hara": [one],
        f"{order} handler:refuse": [dead],
        f'{order} error:"Card has EXPIRED"': [dead],
        f"{order} gateway": [flaky],
        f"{order} error:gateway state:done": [flaky],
        f"{order} since:1h": [one, dead, flaky],
        f"{order} until:1h": [],
        f"{order} since:2999-01-01": [],
    }.items():
        assert keys(client, query) == sorted(each.key for each in expected), query
    assert one.key in keys(client, str(one.key))
    assert keys(client, TaskQuery(words=(f"{order}, to=",))) == [one.key]


def test_subtasks_inherit_tags_and_name_their_parents(client, order):
    job = f"job-{order}"
    first = client.options(tags=[job]).submit("ship_order_parts", order, 2)
    until(lambda: len(keys(client, f"tag:{job} state:done")) == 3, "the job is done")
    [child] = found(client, f"parent:{first.key}")
    [grandchild] = found(client, f"parent:{child.key}")
    assert (child.description.parent, child.description.tags) == (first.key, (job, "depth:2"))
    assert client.result(grandchild.key) == [job, "depth:2", "depth:1"]
    assert client.explain(grandchild.key).description.parent == child.key
    assert client.explain(first.key).description.parent == 0


def test_a_schedule_gives_its_tasks_a_tenant_and_tags(client, order):
    options = {"cron": "0 2 1 1 *", "tenant": f"t{order}", "tags": ["nightly"]}
    assert client.schedules.add(f"nightly:{order}", "ship_order_parts", (order, 0), **options)
    assert not client.schedules.add(f"nightly:{order}", "ship_order_parts", (order, 0), **options)
    task = client.schedules.run(f"nightly:{order}")
    assert task.result(WITHIN_S) == ["nightly"]
    assert keys(client, f"tenant:t{order} tag:nightly") == [task.key]


def test_the_description_of_a_schedule_is_masked(client, order):
    account = {"name": "ann", "pin": "hunter2"}
    client.schedules.add(
        f"masked:{order}", "register_account", (order, "hunter2", account, "hunter2"), cron="0 2 1 1 *"
    )
    [view] = (each for each in client.schedules.list() if each.name == f"masked:{order}")
    assert view.arguments_text == f"{order}, ***, {{'name': 'ann', 'pin': ***}}, ***"


def test_text_is_found_although_its_description_escapes_it(client, order):
    words = f"{order}\N{NO-BREAK SPACE}EUR", f"می\N{ZERO WIDTH NON-JOINER}خواهم{order}"
    task = client.submit("confirm_order", *words)
    task.result(WITHIN_S)
    for word in words:
        assert keys(client, TaskQuery(words=(word,))) == [task.key]


def test_a_batch_handler_is_no_parent(client, order):
    client.options(tags=["one of many"]).submit("ship_together", order).result(WITHIN_S)
    [subtask] = found(client, f"{order} handler:confirm_order")
    assert (subtask.description.parent, subtask.description.tags) == (0, ())


def test_a_dead_task_and_its_retry_name_each_other(client, order):
    dead = client.options(tags=[f"job-{order}"]).submit("refuse", order)
    client.wait([dead.key], WITHIN_S)
    [page] = client.settle_dead("retry", DeadFilter(keys=(dead.key,)))
    retry = page.tasks[0].new_key
    links = {task.key: (task.description.retry_of, task.retried_as) for task in found(client, f"tag:job-{order}")}
    assert links == {dead.key: (0, retry), retry: (dead.key, 0)}
    view = client.explain(dead.key)
    assert (view.retried_as, [why.code for why in view.whys]) == (retry, ["dead", "retried"])


def test_cancelled_tasks_keep_their_descriptions(client, order):
    with held_back(client):
        tasks = [client.submit("held_back", order, "hunter2", delay_s=delay_s).key for delay_s in (0, 3600)]
        assert all(client.cancel(tasks))
    until(lambda: keys(client, f"{order} state:cancelled") == sorted(tasks), "the cancellations are described")
    for key in tasks:
        view = client.explain(key)
        assert (view.handler, view.description.arguments_text, len(view.runs)) == ("held_back", f"{order}, ***", 1)


def test_secrets_are_masked_in_every_state(client, order):
    secret, tagged = uuid.uuid4().hex, client.options(tags=[f"secrets-{order}"])
    arguments = order, secret, {"name": "ann", "pin": secret}, secret
    client.options(tags=[f"secrets-{order}"], delay_s=3600).submit("register_account", *arguments)
    tagged.submit("register_account", *arguments)
    tagged.submit("diagnose", secret)
    tagged.submit("login", order, secret)
    until(lambda: len(keys(client, f"tag:secrets-{order} state:done")) == 3, "the tasks and the hook are done")
    texts = [
        (task.description.handler, task.description.arguments_text) for task in found(client, f"tag:secrets-{order}")
    ]
    assert texts.count(("register_account", f"{order}, ***, {{'name': 'ann', 'pin': ***}}, ***")) == 2
    assert {("diagnose", "***"), ("login", f"{order}, ***")} < set(texts)
    assert secret not in str(texts)
    assert not found(client, secret)


def test_no_secret_is_stored_in_the_history(cluster, order):
    secret = uuid.uuid4().hex
    cluster.client.submit_many("held_back", [(order, secret)] * 3).wait(WITHIN_S)
    assert len(found(cluster.client, str(order))) == 3
    records = read_topic(cluster.kafka, history_topic(cluster.prefix), WITHIN_S)
    runs = str([decode_block(record.value).runs() for record in records])
    assert f"{order}, ***" in runs
    assert secret not in runs


def test_small_pages_return_each_task_once(client, order):
    tasks = [new_task(name, (order,), delay_s=delay_s) for name in ("confirm_order", "refuse") for delay_s in (0, 3600)]
    submitted = sorted(answer.key for answer in client.submit_tasks(tasks * 3))
    until(lambda: len(keys(client, f"{order} state:dead") + keys(client, f"{order} state:done")) == 6, "six have ended")
    seen, cursor = [], ""
    while True:  # a new iterator for each page, because one iterator would hide a repeated task
        page = next(client.search(str(order), cursor=cursor, limit=2))
        assert len(page.tasks) <= 2
        seen += [task.key for task in page.tasks]
        if not (cursor := page.cursor):
            break
    assert sorted(seen) == submitted
    assert page.back_to_ms


def test_every_task_of_a_fast_batch_is_found(cluster):
    group = cluster.client.submit_many("confirm_order", [(f"bulk-{number}-",) for number in range(30_000)])
    assert group.wait(WITHIN_S).done == 30_000
    assert keys(cluster.client, "bulk-29000-") == [group.keys[29_000]]
    pages = list(cluster.client.search("bulk-1 000-"))
    assert (sum(len(page.tasks) for page in pages), sum(page.left_out for page in pages)) == (11, 0)


@pytest.mark.parametrize(
    ("query", "options", "message"),
    [
        ("state:gone", {}, "unknown state 'gone'"),
        ("since:yesterday", {}, "give 90s"),
        ("parent:x", {}, "give a task key"),
        ("handler:a handler:b", {}, "given twice"),
        ("a " * 21, {}, "too long"),
        ("a", {"cursor": "nonsense"}, "not a valid cursor"),
    ],
)
def test_an_invalid_search_is_refused(client, query, options, message):
    with pytest.raises(Refused, match=message):
        found(client, query, **options)


def test_the_commands_and_the_async_client_show_the_same_task(cluster, order):
    key = int(
        cluster.output_of(
            "submit", "refuse", "--args", f'[[{order}, "\\u001b[2J"]]', "--tag", f"t{order}", "--tag", "b"
        )
    )
    cluster.client.wait([key], WITHIN_S)
    [task] = json.loads(cluster.output_of("search", str(order), "error:card has", "--json"))["tasks"]
    assert (task["key"], task["state"], task["description"]["tags"]) == (key, "dead", [f"t{order}", "b"])
    assert "1 task, searched the history back to " in cluster.output_of("search", f"tag:t{order}")
    for command in (("search", f"tag:t{order}"), ("tasks", str(key)), ("dead", "list"), ("explain", str(key))):
        shown = cluster.output_of(*command)
        assert f"[{order}," in shown
        assert "\x1b" not in shown

    async def search():
        async with AsyncClient(cluster.addresses) as client:
            return [task.key async for page in client.search(str(order)) for task in page.tasks]

    assert asyncio.run(search()) == [key]
