"""A task that is submitted by itself stays with one voter and its worker."""

import pytest

from tests.waiting import WITHIN_S, until

pytestmark = pytest.mark.timeout(180)

HANDLERS = [f"{__package__}.held_handlers"]


@pytest.fixture(scope="module")
def cluster(module_clusters):
    """Three voters, one of which was down when the three workers connected."""
    cluster = module_clusters.plan(3, HANDLERS, handlers_on="workers")
    cluster.up()
    cluster.kill("node3")
    for _ in range(3):
        cluster.start_worker()
    until(lambda: sum(each.ready for each in cluster.client.workers()) == 3, "the workers are ready")
    cluster.restart_node("node3", timeout_s=WITHIN_S)
    until(lambda: sorted(each.node for each in cluster.client.workers()) == cluster.names, "each voter has a worker")
    cluster.until_workers(3)
    return cluster


def counts(cluster, name):
    return [node.counters[name] for node in cluster.client.nodes()]


def test_clients_spread_over_the_voters_which_index_their_tasks_without_a_fetch(cluster):
    def every_voter_indexes_its_own_writes():
        before = counts(cluster, "indexed_early")
        for client in [cluster.connect() for _ in cluster.names]:
            assert [client.submit("echo", number).result(WITHIN_S) for number in range(10)] == list(range(10))
        return all(new > old for new, old in zip(counts(cluster, "indexed_early"), before, strict=True))

    until(every_voter_indexes_its_own_writes)


def test_single_and_bulk_submits_through_any_voter_get_their_own_results(cluster):
    clients = [cluster.connect(api) for api in cluster.apis]
    for number in range(12):
        writer, reader = clients[number % 3], clients[number // 3 % 3]
        single = writer.submit("echo", number)
        group = reader.submit_many("echo", [[each] for each in range(100)])
        assert reader.result(single.key, WITHIN_S) == number
        assert sorted(each.value for each in group.results(timeout_s=WITHIN_S)) == list(range(100))
