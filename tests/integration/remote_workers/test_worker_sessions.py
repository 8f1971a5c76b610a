"""A worker is a machine of its own: its tasks outlive any node, and its loss is like that of a node."""

import os
import signal

import psutil
import pytest

from quorate.cluster.chaos.injection.proxy import Proxy, Rule
from quorate.cluster.local.cluster_file import is_running, read_state
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import TaskState
from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(180)

HANDLERS = [f"{__package__}.held_handlers"]
LONG = ("least", "most", "exactly", "limited")
TOKENS = {role: f"the-token-of-the-role-{role}" for role in ("operate", "submit", "worker")}


def starts(folder, name):
    return len((folder / name).read_text().split()) if (folder / name).exists() else 0


def start_tasks(client, folder, *names):
    handles = [client.submit(name, str(folder)) for name in names]
    until(lambda: all(starts(folder, name) for name in names), "the tasks start")
    return handles


def host_of(cluster):
    """Return the node to which the only worker is connected, or None."""
    return next((worker.node for worker in cluster.client.workers()), None)


@pytest.mark.slow
def test_running_tasks_survive_the_loss_of_each_host(clusters, tmp_path):
    # Given a worker with long tasks of every guarantee, and a task that waits for one's permit
    cluster = clusters.plan(3, HANDLERS, handlers_on="workers", env={"QUORATE_GRACE_S": "600"})
    cluster.up()
    cluster.start_worker()
    cluster.until_workers(1)
    handles = start_tasks(cluster.client, tmp_path, *LONG)
    second = cluster.client.submit("limited", str(tmp_path))

    # When its hosts are stopped, killed and frozen, one after another
    for signum in (signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP):
        host = until(lambda: host_of(cluster), "the worker has a host")
        [node] = (node for node in read_state(cluster.directory)["nodes"] if node["name"] == host)
        others = cluster.connect(",".join(api for api in cluster.apis if api != node["api"]))
        os.kill(node["pid"], signum)
        until(lambda: {one.node for one in others.workers()} - {host, ""}, "the worker moves")  # noqa: B023
        assert others.submit("echo", signum).result(WITHIN_S) == signum
        if signum == signal.SIGTERM:  # it does not wait for the worker's tasks
            until(lambda: not is_running(node), "the node exits")  # noqa: B023
        if signum == signal.SIGSTOP:
            os.kill(node["pid"], signal.SIGCONT)
        else:
            cluster.restart_node(host, timeout_s=WITHIN_S)
        cluster.until_workers(1)

    # Then no task was interrupted, and the permit was never free
    assert [starts(tmp_path, name) for name in LONG] == [1] * len(LONG)
    (tmp_path / "go").touch()
    assert [handle.result(WITHIN_S) for handle in (*handles, second)] == [*LONG, "limited"]
    assert [starts(tmp_path, name) for name in LONG] == [1, 1, 1, 2]


@pytest.mark.slow
def test_outcomes_that_a_frozen_host_has_missed_reach_the_next_one(clusters, tmp_path):
    cluster = clusters.plan(3, HANDLERS, handlers_on="workers")
    cluster.up()
    nodes = cluster.client.nodes()
    cluster.start_worker(*(node.name for node in nodes if not node.is_leader))
    cluster.until_workers(1)
    name = until(lambda: host_of(cluster), "the worker has a host")
    [host] = (node for node in nodes if node.name == name)
    client = cluster.connect(",".join(node.api for node in nodes if node is not host))
    handles = start_tasks(client, tmp_path, *LONG)

    os.kill(host.pid, signal.SIGSTOP)
    (tmp_path / "go").touch()

    assert [handle.result(WITHIN_S) for handle in handles] == list(LONG)
    assert [starts(tmp_path, name) for name in LONG] == [1] * len(LONG)


@pytest.mark.slow
def test_the_lease_is_renewed_while_a_worker_reconnects_over_a_slow_link(clusters, tmp_path):
    # Given a worker with runs that need the lease, and with 24 MB of other tasks
    cluster, [address] = clusters.plan(1, HANDLERS, handlers_on="workers"), free_addresses(1)
    cluster.up()
    with Proxy({address: cluster.addresses}, source=lambda _: "worker") as proxy:
        cluster.start_worker(options=("--api", address))
        cluster.until_workers(1)
        handles = start_tasks(cluster.client, tmp_path, "exactly", "limited")
        handles += (cluster.client.submit("waits", str(tmp_path), os.urandom(400_000)) for _ in range(60))
        until(lambda: starts(tmp_path, "waits") == 60, "the large tasks start")
        [before] = cluster.client.workers()

        # When it takes longer than a lease to show them to the node again
        proxy.set_rules({("worker", address): Rule(bandwidth_bytes_s=2_000_000)})
        proxy.reset("worker", address)
        until(lambda: any(one.since_ms > before.since_ms for one in cluster.client.workers()), "it attaches again")

        # Then no task was interrupted
        (tmp_path / "go").touch()
        assert [handle.result(WITHIN_S) for handle in handles[:3]] == ["exactly", "limited", None]
        assert [starts(tmp_path, name) for name in ("exactly", "limited", "waits")] == [1, 1, 60]


@pytest.mark.slow
def test_the_death_of_a_worker_uses_no_attempt(clusters, tmp_path):
    cluster = clusters.start(1, HANDLERS, handlers_on="workers")
    least, most = start_tasks(cluster.client, tmp_path, "least", "most")

    cluster.workers[0].close()
    (tmp_path / "go").touch()
    cluster.start_worker()

    assert least.result(WITHIN_S) == "least"  # although it has `retry=None`
    cluster.client.wait([most.key], WITHIN_S)
    assert cluster.client.status(most.key).error.startswith("abandoned")
    assert (starts(tmp_path, "least"), starts(tmp_path, "most")) == (2, 1)


@pytest.mark.slow
def test_the_runs_of_a_suspended_worker_end_before_they_are_taken_over(clusters, tmp_path):
    cluster = clusters.start(1, HANDLERS, handlers_on="workers")
    [most] = start_tasks(cluster.client, tmp_path, "most")
    process = psutil.Process(int((tmp_path / "most").read_text()))

    os.kill(cluster.workers[0].pid, signal.SIGSTOP)
    cluster.start_worker()

    cluster.client.wait([most.key], WITHIN_S)
    assert not process.is_running()


@pytest.mark.slow
def test_a_worker_that_cannot_record_an_outcome_exits_with_an_error(clusters, tmp_path):
    cluster = clusters.plan(1, HANDLERS, handlers_on="workers")
    cluster.up()
    worker = cluster.start_worker(options=("--grace-s", "6"))
    cluster.until_workers(1)
    [least] = start_tasks(cluster.client, tmp_path, "least")

    os.kill(cluster.nodes[0]["pid"], signal.SIGSTOP)
    (tmp_path / "go").touch()
    until(lambda: starts(tmp_path, "least.end"), "the run ends")
    worker.terminate()

    assert worker.wait(WITHIN_S) == 1
    assert f"count as lost: {least.key}" in " ".join((cluster.directory / "worker.log").read_text().split())


@pytest.fixture(scope="module")
def shared(module_clusters):
    cluster = module_clusters.plan(1, HANDLERS, handlers_on="workers")
    cluster.up()
    return cluster


@pytest.fixture
def cluster(shared):
    """Yield a cluster without workers, and stop those that the test starts."""
    yield shared
    for worker in shared.workers:
        worker.terminate()
    assert {worker.wait(WITHIN_S) for worker in shared.workers} == {0}
    until(lambda: not shared.client.workers(), "the workers have closed their sessions")


def test_a_stopping_worker_finishes_its_tasks_and_takes_no_more(cluster, tmp_path):
    worker = cluster.start_worker(options=("--grace-s", "600"))
    cluster.until_workers(1)
    [running] = start_tasks(cluster.client, tmp_path, "most")

    worker.terminate()
    until(lambda: [one.why_not_ready for one in cluster.client.workers()] == ["it is stopping"], "it is stopping")
    later = cluster.client.submit("echo", 7)
    (tmp_path / "go").touch()

    assert running.result(WITHIN_S) == "most"
    assert worker.wait(WITHIN_S) == 0
    assert cluster.client.status(later.key).state is TaskState.WAITING
    cluster.start_worker()
    assert later.result(WITHIN_S) == 7


def test_a_limit_for_each_node_counts_for_each_worker(cluster, tmp_path):
    cluster.start_worker(), cluster.start_worker()
    cluster.until_workers(2)

    handles = [cluster.client.submit("one_per_worker", str(tmp_path)) for _ in range(3)]

    until(lambda: starts(tmp_path, "one_per_worker") == 2, "each worker starts one")
    until(
        lambda: any(queue.reason == "concurrency-limit" for queue in cluster.client.queues().queues), "the third waits"
    )
    assert len({cluster.client.status(handle.key).node for handle in handles} - {None}) == 2
    (tmp_path / "go").touch()
    assert {handle.result(WITHIN_S) for handle in handles} == {"one_per_worker"}


@pytest.mark.parametrize(("options", "expected"), [((), 30), (("--slots", "3"), 3)])
def test_a_worker_runs_as_many_tasks_as_it_can_up_to_its_slots(cluster, tmp_path, options, expected):
    cluster.start_worker(options=options)
    cluster.until_workers(1)

    group = cluster.client.submit_many("waits", [(str(tmp_path),)] * 30)

    until(lambda: starts(tmp_path, "waits") >= expected, f"{expected} tasks start")
    if options:
        until(lambda: any("--slots" in queue.detail for queue in cluster.client.queues().queues), "the others wait")
    assert starts(tmp_path, "waits") == expected
    (tmp_path / "go").touch()
    group.wait(WITHIN_S)


def test_long_tasks_leave_one_of_a_workers_slots_to_short_ones(cluster, tmp_path):
    cluster.start_worker(options=("--slots", "3"))
    cluster.until_workers(1)
    cluster.client.submit_many("echo", [(1,)] * 20).wait(WITHIN_S)

    group = cluster.client.submit_many("least", [(str(tmp_path),)] * 5)

    until(lambda: any("2 long tasks (`--slots`)" in one.detail for one in cluster.client.queues().queues), "some wait")
    assert cluster.client.submit("echo", 2).result(WITHIN_S) == 2
    assert starts(tmp_path, "least") <= 2
    (tmp_path / "go").touch()
    group.wait(WITHIN_S)


def test_the_declarations_of_a_canary_leave_with_it(cluster):
    def accepts_language():
        try:
            return cluster.client.submit("mail", "ann@example.com", "de")
        except Refused:
            return None

    cluster.start_worker()
    cluster.until_workers(1)
    assert accepts_language() is None

    canary = cluster.start_worker(CANARY="1")
    cluster.until_workers(2)
    assert accepts_language().result(WITHIN_S) == "de"
    assert cluster.client.submit("mail", "ann@example.com").result(WITHIN_S) == "ann@example.com"

    canary.terminate()
    until(lambda: accepts_language() is None, "the canary's signature is refused")


def test_large_tasks_reach_a_worker(cluster):
    cluster.start_worker()
    cluster.until_workers(1)
    values = [bytes([number]) * 800_000 for number in range(12)]

    assert [handle.result(WITHIN_S) for handle in [cluster.client.submit("echo", each) for each in values]] == values


@pytest.mark.slow
def test_all_of_10_000_handlers_are_known_on_every_node(clusters, tmp_path):
    source = "from quorate import handler\nfor n in range(10_000): handler(name=f'h{n}')((lambda n: lambda: n)(n))\n"
    (tmp_path / "many.py").write_text(source)
    cluster = clusters.plan(2, ["many"], handlers_on="workers")
    cluster.up()
    cluster.start_worker(options=["--preload"], PYTHONPATH=str(tmp_path))
    cluster.until_workers(1)

    for client in map(cluster.connect, cluster.apis):
        assert [client.submit(name).result(WITHIN_S) for name in ("h0", "h9999")] == [0, 9999]
        with pytest.raises(Refused, match="h9999"):
            client.submit("h9999", "an argument that it does not take")


def test_a_worker_needs_the_role_and_follows_a_rotation_of_its_token(clusters, tmp_path, monkeypatch):
    # Given a worker that has only the API's address and a token file
    tokens, own = tmp_path / "tokens", tmp_path / "own"
    tokens.write_text("".join(f"{role} {role}s {token}\n" for role, token in TOKENS.items()))
    own.write_text(TOKENS["worker"])
    monkeypatch.setenv("QUORATE_TOKEN", TOKENS["operate"])
    cluster = clusters.plan(1, HANDLERS, handlers_on="workers", env={"QUORATE_API_TOKENS": str(tokens)})
    cluster.up()
    cluster.start_worker(options=("--token-file", own))
    cluster.until_workers(1)
    [running] = start_tasks(cluster.client, tmp_path, "most")

    # Then a lower role is refused
    assert cluster.start_worker(QUORATE_TOKEN=TOKENS["submit"]).wait(WITHIN_S) == 2
    log = cluster.directory / "worker.log"
    assert "has the role submit, but Work requires worker" in log.read_text()

    # When the node replaces the token before the worker does
    tokens.write_text(tokens.read_text().replace(TOKENS["worker"], "the-next-token-of-the-workers"))
    until(lambda: "does not know the token" in log.read_text(), "the old token is refused")
    own.write_text("the-next-token-of-the-workers")

    # Then the worker returns with its task
    assert cluster.client.submit("echo", 1).result(WITHIN_S) == 1
    (tmp_path / "go").touch()
    assert running.result(WITHIN_S) == "most"
    assert not any(token in log.read_text() for token in TOKENS.values())
