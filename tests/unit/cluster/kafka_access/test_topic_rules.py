"""Which topic settings are requested together, and which of them a node can run without."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.cluster.kafka.topics.topic_rules import KEPT_FOREVER, split_into_requests, unmet_settings, wanted_settings
from quorate.cluster.kafka.topics.topic_settings import Failure, Unapplied, UnsafeTopics, require_safety


def test_retention_is_requested_first_and_every_other_setting_alone() -> None:
    assert split_into_requests(wanted_settings("q.tasks", 3)) == [
        KEPT_FOREVER,
        {"min.insync.replicas": "2"},
        {"unclean.leader.election.enable": "false"},
        {"max.message.bytes": "1000012"},
        {"segment.bytes": "33554432"},
    ]


@pytest.mark.parametrize(("present", "is_lacking"), [("1", True), ("2", False), ("3", False)])
def test_more_in_sync_replicas_than_needed_are_left_alone(present: str, is_lacking: bool) -> None:
    assert bool(unmet_settings({"min.insync.replicas": "2"}, {"min.insync.replicas": present})) is is_lacking


@pytest.mark.parametrize(("present", "is_lacking"), [("262144", True), ("1048588", False)])
def test_only_a_size_limit_below_the_largest_batch_is_changed(present: str, is_lacking: bool) -> None:
    unmet = unmet_settings(wanted_settings("q.results", 1), {"max.message.bytes": present})
    assert bool(unmet) is is_lacking


def test_a_broker_without_the_replication_settings_lacks_nothing() -> None:
    assert unmet_settings(wanted_settings("q.dead", 3), KEPT_FOREVER) == {}


def unapplied(name: str, present: str | None, *, is_final: bool = True) -> list[Unapplied]:
    wanted, found = {name: wanted_settings("q.tasks", 3)[name]}, {} if present is None else {name: present}
    return [Unapplied(topic="q.tasks", wanted=wanted, present=found, failure=Failure(why="no", is_final=is_final))]


@pytest.mark.parametrize(
    ("name", "present", "unsafe_with"),
    [
        ("retention.ms", "604800000", ["1", "all"]),
        ("retention.bytes", "1000000", ["1", "all"]),
        ("cleanup.policy", "compact", ["1", "all"]),
        ("min.insync.replicas", "1", ["all"]),
        ("unclean.leader.election.enable", "true", ["all"]),
        ("segment.bytes", "1073741824", []),
        ("retention.ms", None, []),  # without the right to describe the topic, its settings may well be correct
    ],
)
def test_a_node_refuses_only_a_value_that_is_known_to_break_its_guarantee(
    name: str, present: str | None, unsafe_with: list[str]
) -> None:
    refused = []
    for acks in ("1", "all"):
        require_safety("k:1", unapplied(name, present, is_final=False), acks)  # an outage is not a rejection
        try:
            require_safety("k:1", unapplied(name, present), acks)
        except UnsafeTopics:
            refused.append(acks)
    assert refused == unsafe_with


@pytest.mark.parametrize("topic", ["q.history", "q.results"])
def test_a_topic_without_tasks_does_not_stop_a_node(topic: str) -> None:
    [one] = unapplied("min.insync.replicas", "1")
    with pytest.raises(UnsafeTopics, match=r"topic q\.tasks .*min\.insync\.replicas=2`$"):
        require_safety("k:1", [replace(one, topic=topic), one], "all")
