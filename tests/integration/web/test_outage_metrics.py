"""During a Kafka outage, a real node's metrics are those that the alert QuorateCannotReadKafka tests for."""

from __future__ import annotations

import urllib.request

import pytest
from prometheus_client.parser import text_string_to_metric_families

from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.timings import Timings
from tests.clusters import Clusters
from tests.waiting import until

pytestmark = pytest.mark.slow

WITHIN_S = 120.0


def test_the_backlog_metric_disappears_while_the_leader_metric_stays(broker: DevBroker, clusters: Clusters) -> None:
    cluster = clusters.start(1, kafka=broker.bootstrap, web=True, timings=Timings(stale_backlog_s=8.0))
    [node] = cluster.nodes

    def scrape() -> dict[str, float]:
        with urllib.request.urlopen(f"{node['web']}/metrics", timeout=WITHIN_S) as answer:
            families = text_string_to_metric_families(answer.read().decode())
        return {sample.name: sample.value for family in families for sample in family.samples}

    until(lambda: "quorate_kafka_lag_tasks" in scrape(), "the backlog is reported", WITHIN_S)
    broker.kill()
    until(lambda: "quorate_kafka_lag_tasks" not in scrape(), "the backlog is unknown", WITHIN_S)
    assert scrape()["quorate_ledger_has_leader"] == 1
