"""Named limits and the controls of one tenant, on three real nodes."""

from __future__ import annotations

import json
import subprocess
import sys
import urllib.request
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate import Client, Refused, TaskState
from tests.clusters import Cluster, Clusters
from tests.integration.dispatch.spread_submits import submit_spread
from tests.integration.limits.test_steering import await_limit, clear_limits, codes
from tests.waiting import until

pytestmark = pytest.mark.timeout(240)

HANDLERS = ("tests.integration.limits.named_handlers",)
WITHIN_S = 60.0


@pytest.fixture(scope="module")
def cluster(module_clusters: Clusters) -> Cluster:
    return module_clusters.start(3, HANDLERS, web=True)


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    clear_limits(cluster.apis)
    with Client(",".join(cluster.apis), timeout_s=WITHIN_S) as connected:
        yield connected


def done(client: Client, keys: list[int]) -> list[int]:
    return [status.key for status in client.statuses(keys) if status.state is TaskState.DONE]


def final_states(client: Client, keys: list[int]) -> set[TaskState]:
    client.wait(keys, WITHIN_S)
    return {status.state for status in client.statuses(keys)}


def await_reason(client: Client, handler: str, waiting: int, reason: str, limit: str = "") -> None:
    def shown() -> list[tuple[int, str, str]]:
        return [(one.waiting, one.reason, one.limit) for one in client.queues().queues if one.handler == handler]

    until(lambda: shown() == [(waiting, reason, limit)], f"{waiting} of {handler} wait: {reason}", WITHIN_S)


def test_a_cost_that_makes_no_sense_is_refused(cluster: Cluster, client: Client) -> None:
    with pytest.raises(Refused, match="could never start: limit:daily allows 10 units per day"):
        client.options(cost=11).submit("spend")
    with pytest.raises(Refused, match="cost=2 has no effect"):
        client.options(cost=2).submit_many("call", [(), ()])
    assert "could never start" in cluster.run("submit", "spend", "--cost", "11").stderr
    assert "no handler declares limit:dayly" in cluster.run("limit", "set", "limit:dayly", "5").stderr
    assert "has no effect" in cluster.run("limit", "set", "limit:daily/acme", "5").stderr


@pytest.mark.parametrize("name", ["ask_model", "ask_model_in_loop"])
def test_a_handler_corrects_its_cost_whether_or_not_the_estimate_was_spent(client: Client, name: str) -> None:
    def used() -> int:
        return next(each.used for each in client.limits().named if each.subject == "limit:tokens")

    before = used()
    for real, wait_s in ((3, 0.0), (40, 0.0), (5, 3.6)):  # a rate is spent three seconds after the start
        client.options(cost=20).submit(name, real, wait_s).result(WITHIN_S)
        before += real
        until(lambda: used() == before, f"{real} units are charged", WITHIN_S)  # noqa: B023


def test_each_tenant_has_its_own_rate_which_an_operator_can_override(cluster: Cluster, client: Client) -> None:
    client.set_limit("limit:calls/big", 5)
    await_limit(cluster.apis, "limit:calls/big", 5)
    tenants = {
        key: name for name in ("big", "a", "") for key in submit_spread(client, "call", [()] * 6, tenant=name).keys
    }
    await_reason(client, "call", 5, "named-limit", "limit:calls")
    until(lambda: len(done(client, list(tenants))) == 13, "the tasks that fit are done", WITHIN_S)
    assert Counter(tenants[key] for key in done(client, list(tenants))) == {"big": 5, "a": 2, "": 6}
    until(lambda: "big: 5 of 5" in cluster.run("limit", "list").stdout, "each tenant's use is listed", WITHIN_S)
    for tenant, used in (("a", 2), ("idle", 0)):
        [listed] = [one.tenants for one in client.limits(tenant=tenant).named if one.tenants]
        assert [(use.tenant, use.used, use.value) for use in listed] == [(tenant, used, 2)]
    client.set_limit("limit:calls", 6)
    client.clear_limit("limit:calls/big")
    client.wait(list(tenants), WITHIN_S)


def test_a_limit_can_be_paused_for_a_time_or_until_it_is_resumed(cluster: Cluster, client: Client) -> None:
    def paused(api: str) -> list[str]:
        with Client(api) as one:
            return [each.subject for each in one.limits().paused]

    assert "use limit:NAME" in cluster.run("pause", "handler:call", "--for", "1s").stderr
    assert "pause for one tenant has no effect" in cluster.run("pause", "limit:daily/acme", "--for", "0").stderr
    assert "limit:calls/long is paused" in cluster.run("pause", "limit:calls/long", "--for", "1h").stdout
    assert "pause until" in cluster.run("limit", "list").stdout
    until(lambda: all(paused(api) == ["limit:calls/long"] for api in cluster.apis), "all nodes know", WITHIN_S)
    client.pause("limit:calls/short", for_s=0.5)
    long, short = (client.options(tenant=name).submit("call").key for name in ("long", "short"))
    assert final_states(client, [short]) == {TaskState.DONE}
    assert done(client, [long]) == []
    cluster.output_of("resume", "limit:calls/long")
    assert final_states(client, [long]) == {TaskState.DONE}


def test_one_tenant_can_be_paused_resumed_and_purged(cluster: Cluster, client: Client) -> None:
    for tenant in ("held", "gone"):
        assert cluster.run("pause", f"tenant:{tenant}").stdout.startswith(f"tenant:{tenant} is paused")
        await_limit(cluster.apis, f"tenant:{tenant}")
    held, gone, other = (
        submit_spread(client, "unlimited", [()] * 6, tenant=name).keys for name in ("held", "gone", "x")
    )
    delayed = client.options(tenant="gone", delay_s=3600).submit("unlimited").key
    client.wait(other, WITHIN_S)
    await_reason(client, "unlimited", 12, "paused")
    assert codes(client, held[0]) == ["tenant-paused"]
    client.purge("tenant:gone")
    assert final_states(client, [*gone, delayed]) == {TaskState.CANCELLED}
    assert done(client, list(held)) == []
    for tenant in ("held", "gone"):
        client.resume(f"tenant:{tenant}")
    assert final_states(client, list(held)) == {TaskState.DONE}
    assert client.options(tenant="gone").submit("unlimited").result(WITHIN_S) == "ran"


def test_a_shared_rate_is_named_everywhere_and_survives_the_death_of_all_nodes(
    cluster: Cluster, client: Client
) -> None:
    # Given two handlers that have used 9 of 10 units
    for name, cost in (("spend", 4), ("spend_too", 5)):
        assert client.options(cost=cost).submit(name).result(WITHIN_S) == "spent"
    # When
    nodes = cluster.describe()["nodes"]
    for node in nodes:
        cluster.kill(node["name"])
    cluster.up()
    request = urllib.request.Request(
        f"{nodes[0]['web'].rstrip('/')}/api/v1/tasks",
        json.dumps({"handler": "spend", "cost": 2}).encode(),
        {"Content-Type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
        key = int(json.load(response)["key"])
    # Then
    await_reason(client, "spend", 1, "named-limit", "limit:daily")
    assert client.submit("unlimited").result(WITHIN_S) == "ran"
    assert f"9 are used, and task {key} is next and needs 2" in " ".join(
        cluster.run("explain", str(key)).stdout.split()
    )
    [listed] = [one for one in client.limits().named if one.subject == "limit:daily"]
    assert (listed.value, listed.used, listed.handlers) == (10, 9, ("spend", "spend_too"))
    assert "10 units per day" in cluster.run("limit", "list").stdout

    def metrics() -> str:
        with urllib.request.urlopen(f"{nodes[0]['web'].rstrip('/')}/metrics", timeout=WITHIN_S) as page:
            return page.read().decode()

    until(lambda: 'limit="limit:daily"' in metrics(), "the metrics name the limit", WITHIN_S)
    client.set_limit("limit:daily", 11)
    assert final_states(client, [key]) == {TaskState.DONE}


@pytest.mark.slow
def test_the_example_uses_its_quota_and_is_never_refused(kafka: str) -> None:
    example = [sys.executable, "examples/shared_quota.py", "--minutes", "1", "--kafka", kafka]
    ended = subprocess.run(example, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
