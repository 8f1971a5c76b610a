"""Tests the guarantee requested by a submit: what is refused, what is stored, and how the cluster default applies."""

from __future__ import annotations

import pytest

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.local.local_cluster import LocalClusterError
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import GUARANTEE
from tests.clusters import Cluster, Clusters
from tests.integration.dispatch.logged_tasks import logged_tasks

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.guarantees.result_handlers",)
EXACTLY, MOST, LEAST = "exactly-once", "at-most-once", "at-least-once"


def stored(cluster: Cluster) -> dict[int, object]:
    """Return the guarantee in each record of the task topic."""
    return {key: task.options.get(GUARANTEE) for key, _, task in logged_tasks(cluster.kafka, cluster.prefix)}


def test_a_submit_stores_only_a_guarantee_that_it_may_strengthen(clusters: Clusters) -> None:
    cluster = clusters.start(1, HANDLERS, guarantee=LEAST)
    client = cluster.client
    # When
    wanted = {
        client.submit("pay", 1, guarantee=EXACTLY).key: EXACTLY,
        client.submit("tidy", 1, guarantee=MOST).key: MOST,
        client.submit("tidy", 1, guarantee=MOST, unique="tidy:1").key: MOST,
        client.submit("pay", 1, guarantee=LEAST).key: None,
        client.submit("pay", 1).key: None,
    }
    # Then
    with pytest.raises(Refused, match="'tidy': guarantee 'exactly-once' needs a check"):
        client.submit("tidy", 1, guarantee=EXACTLY)
    answers = client.submit_tasks([new_task("tidy", [1], guarantee=guarantee) for guarantee in (EXACTLY, LEAST)])
    assert [answer.code for answer in answers] == ["invalid", ""]
    assert stored(cluster) == wanted | {answers[1].key: None}


def test_the_cluster_default_applies_to_handlers_without_a_guarantee(clusters: Clusters) -> None:
    cluster = clusters.start(1, HANDLERS, guarantee=MOST)
    client = cluster.client
    # When
    wanted = {
        client.submit("tidy", 1).key: None,
        client.submit("tidy", 1, guarantee=MOST).key: None,
        client.submit("count", 1, guarantee=MOST).key: MOST,
    }
    # Then
    for guarantee in (LEAST, EXACTLY):
        with pytest.raises(Refused, match=f"'pay' is at-most-once, so its tasks cannot be {guarantee}"):
            client.submit("pay", 1, guarantee=guarantee)
    assert stored(cluster) == wanted


def test_a_node_with_an_exactly_once_default_refuses_a_handler_without_a_check(clusters: Clusters) -> None:
    with pytest.raises(LocalClusterError, match="needs a check"):
        clusters.start(1, HANDLERS, guarantee=EXACTLY)
