"""Tests the guarantee requested by a submit: what is refused, what is stored, and how the cluster default applies."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.local.local_cluster import LocalCluster, LocalClusterError
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import GUARANTEE
from tests.integration.dispatch.logged_tasks import logged_tasks
from tests.shared_broker import new_prefix

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.guarantees.result_handlers",)
WITHIN_S = 60.0
EXACTLY, MOST, LEAST = "exactly-once", "at-most-once", "at-least-once"


class ClusterHarness:
    """One node, its broker and a client."""

    def __init__(self, folder: Path, kafka: str, guarantee: str) -> None:
        self.kafka, self.prefix = kafka, new_prefix()
        self.cluster = LocalCluster(
            folder / "cluster", 1, HANDLERS, kafka=kafka, prefix=self.prefix, guarantee=guarantee
        )

    def up(self) -> None:
        self.client = Client(self.cluster.up()["nodes"][0]["api"], timeout_s=WITHIN_S)

    def stored(self) -> dict[int, object]:
        """Return the guarantee in each record of the task topic."""
        return {key: task.options.get(GUARANTEE) for key, _, task in logged_tasks(self.kafka, self.prefix)}


@contextmanager
def started_harness(folder: Path, kafka: str, guarantee: str) -> Iterator[ClusterHarness]:
    made = ClusterHarness(folder, kafka, guarantee)
    try:
        made.up()
        yield made
    finally:
        made.cluster.down()


def test_a_submit_stores_only_a_guarantee_that_it_may_strengthen(tmp_path: Path, kafka: str) -> None:
    with started_harness(tmp_path, kafka, LEAST) as made, made.client as client:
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
        assert made.stored() == wanted | {answers[1].key: None}


def test_the_cluster_default_applies_to_handlers_without_a_guarantee(tmp_path: Path, kafka: str) -> None:
    with started_harness(tmp_path, kafka, MOST) as made, made.client as client:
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
        assert made.stored() == wanted


def test_a_node_with_an_exactly_once_default_refuses_a_handler_without_a_check(tmp_path: Path, kafka: str) -> None:
    made = ClusterHarness(tmp_path, kafka, EXACTLY)
    try:
        with pytest.raises(LocalClusterError, match="needs a check"):
            made.up()
    finally:
        made.cluster.down()
