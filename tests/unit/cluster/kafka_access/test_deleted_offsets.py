"""Which deleted offsets a series of audits reports."""

from __future__ import annotations

import pytest

from quorate.cluster.kafka.topics.deleted_offsets import COMPARABLE_S, DeletedOffsets
from quorate.cluster.values.log.records import Span

TASKS, TIER = ("tasks", 0), ("tier", 0)
TOPICS = {"tasks": 1, "tier": 2}


class Audits:
    """Audits one partition every 30 seconds."""

    def __init__(self, partition=TASKS):
        self.offsets, self.partition, self.now = DeletedOffsets(), partition, 0.0

    def __call__(self, bounds, commit, identities=TOPICS, after_s=30.0):
        self.now += after_s
        self.offsets.follow(identities)
        spans = {self.partition: Span(*bounds)}
        self.asked = self.offsets.needing_commits(spans, self.now)
        commits = {} if commit is None else dict.fromkeys(self.asked, commit)
        return self.offsets.find(spans, commits, self.now).get(self.partition)


@pytest.mark.parametrize("partition", [TASKS, TIER])
def test_offsets_between_the_commit_and_the_first_record_are_reported(partition):
    assert Audits(partition)((5, 9), commit=2) == (2, 5)
    assert Audits(partition)((5, 9), commit=5) is None


@pytest.mark.parametrize("partition", [TASKS, TIER])
def test_without_a_commit_only_a_change_is_reported(partition):
    audit = Audits(partition)
    assert audit((5, 9), commit=None) is None
    assert audit((7, 9), commit=None) == (5, 7)


def test_deleted_tasks_are_reported_after_a_node_has_committed_past_them():
    audit = Audits()
    audit((0, 3), commit=1)
    assert audit((3, 3), commit=3) == (1, 3)


@pytest.mark.parametrize("identities", [TOPICS | {"history": 3}, TOPICS | {"tier": 4}], ids=["new", "replaced"])
def test_a_change_of_another_topic_hides_no_deletion(identities):
    audit = Audits()
    audit((0, 0), commit=None)
    assert audit((3, 3), commit=3, identities=identities) == (0, 3)


def test_the_commits_of_a_replaced_topic_are_forgotten():
    audit = Audits()
    audit((0, 3), commit=1)
    audit((0, 3), commit=1)
    assert audit((3, 3), commit=3, identities=TOPICS | {"tasks": 4}) is None


def test_a_deletion_and_a_commit_in_the_middle_of_an_audit_are_reported_by_the_next():
    audit = Audits()
    audit((0, 3), commit=1)
    assert audit((0, 3), commit=3) is None
    assert audit((3, 3), commit=3) == (1, 3)


def test_an_old_audit_is_not_used_because_nodes_may_have_deleted_finished_records_since():
    audit = Audits()
    audit((0, 3), commit=1)
    audit((0, 3), commit=2, after_s=COMPARABLE_S - 1)
    assert audit((2, 3), commit=3, after_s=1) is None
    assert audit((3, 3), commit=3, after_s=COMPARABLE_S) is None


@pytest.mark.parametrize("partition", [TASKS, TIER])
def test_the_commit_of_an_idle_partition_is_no_longer_requested(partition):
    audit = Audits(partition)
    assert [audit((0, 3), commit) for commit in (1, 3, 3, 3)] == [None] * 4
    assert audit.asked == []
    assert audit((3, 3), commit=3) is None
