"""`explain`, `queue counts`, `doctor` and the metrics of a real node show the same recorded reason."""

from __future__ import annotations

import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate import Client, TaskState
from tests.clusters import Cluster, Clusters
from tests.integration.limits.test_named_limits import WITHIN_S
from tests.waiting import until, until_finished

pytestmark = pytest.mark.timeout(240)

HANDLERS = ("tests.integration.limits.reason_handlers",)


@pytest.fixture(scope="module")
def broken(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("model") / "broken"


@pytest.fixture(scope="module")
def cluster(broken: Path, module_clusters: Clusters) -> Cluster:
    return module_clusters.start(1, HANDLERS, web=True, env={"QUORATE_TEST_BROKEN": str(broken)})


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with Client(",".join(cluster.apis), timeout_s=WITHIN_S) as connected:
        yield connected


def reload_report(cluster: Cluster) -> str:
    ended = cluster.run("handlers", "reload")
    return " ".join((ended.stdout + ended.stderr).split())


def await_everywhere(cluster: Cluster, client: Client, handler: str, key: int, reason: str, words: str) -> str:
    """Wait until all reports show the reason, and return what `explain` says."""

    def is_counted() -> bool:
        return any(
            one.handler == handler and one.reason == reason and words in one.detail for one in client.queues().queues
        )

    def is_measured() -> bool:
        with urllib.request.urlopen(
            f"{cluster.describe()['nodes'][0]['web'].rstrip('/')}/metrics", timeout=WITHIN_S
        ) as page:
            lines = page.read().decode().splitlines()
        return any(f'handler="{handler}"' in line and f'reason="{reason}"' in line for line in lines)

    def explained() -> str:
        text = " ".join(why.sentence for why in client.explain(key).whys)
        return text if words in text else ""

    until(is_counted, f"queue counts shows {words!r}")
    until(is_measured, f"the metrics show {reason}")
    return until(explained, f"explain says {words!r}")


def last_unfinished(client: Client, keys: list[int], finished: int) -> int:
    def left() -> list[int]:
        return [status.key for status in client.statuses(keys) if status.state is not TaskState.DONE]

    until(lambda: len(left()) == len(keys) - finished, f"{finished} tasks are done")
    return left()[-1]


def test_a_task_behind_max_rate_is_not_told_to_add_workers(cluster: Cluster, client: Client) -> None:
    key = last_unfinished(client, list(client.submit_many("paced", [()] * 4).keys), 1)
    said = await_everywhere(cluster, client, "paced", key, "rate-limit", "rate limit of 0.06 per minute on each node")
    assert "add " not in said
    assert "handler paced" not in cluster.run("doctor").stdout


def test_a_tenant_at_its_own_limit_is_shown_with_that_value(cluster: Cluster, client: Client) -> None:
    client.set_limit("limit:customer-calls/slow", 2)
    key = last_unfinished(client, list(client.submit_many("call", [()] * 5, tenant="slow").keys), 2)
    words = "limit:customer-calls/slow (2 tasks per hour for this tenant)"
    assert "2 are used, so it cannot start before" in await_everywhere(
        cluster, client, "call", key, "named-limit", words
    )
    assert "handler call" not in cluster.run("doctor").stdout


def test_workers_that_keep_being_replaced_are_reported_with_the_cause(
    cluster: Cluster, client: Client, tmp_path: Path
) -> None:
    words = "workers are replaced repeatedly, the last one because its memory grew"
    while not any(words in machine.adjustments.get("leak", "") for machine in client.machines()):
        until_finished(client, [client.submit("leak").key])
    assert "warning  handler leak" in cluster.run("doctor").stdout
    keys = list(client.submit_many("leak", [(str(tmp_path / "gate"),)] * 6).keys)

    def explained() -> str:
        return " ".join(why.sentence for key in keys for why in client.explain(key).whys)

    until(
        lambda: words in (text := explained()) and "`recycle_after`" in text, "explain gives the cause and the remedy"
    )
    (tmp_path / "gate").touch()
    until_finished(client, keys)


def test_workers_that_cannot_start_are_reported_with_their_error(
    cluster: Cluster, client: Client, broken: Path
) -> None:
    until_finished(client, [client.submit("embed").key])
    broken.touch()
    keys = list(client.submit_many("embed", [()] * 6).keys)
    await_everywhere(cluster, client, "embed", keys[-1], "failing-workers", "the model file is damaged")
    until(lambda: "error    handler embed" in cluster.run("doctor").stdout, "doctor reports the error")
    error = "the workers of handler 'embed' cannot start: start hook"
    until(
        lambda: error in cluster.run("status").stdout and error in cluster.run("doctor").stdout, "the node reports it"
    )
    broken.unlink()
    until_finished(client, keys)


def test_a_reload_fails_if_a_setup_fails(cluster: Cluster, broken: Path) -> None:
    assert "the new code is live" in cluster.run("handlers", "reload").stdout  # so no worker of `embed` is starting
    broken.touch()
    try:
        said = reload_report(cluster)
        assert "the new code is not live" in said
        assert "was rolled back" in said
        assert "the model file is damaged" in said
        until(lambda: "the model file is damaged" in cluster.run("status").stdout, "the old version fails too")
        assert "is only partly live" in reload_report(cluster)
    finally:
        broken.unlink()
    assert "the new code is live" in cluster.run("handlers", "reload").stdout
    assert "cannot start" not in cluster.run("status").stdout
