"""Consumers that commit nothing use a group that the documented ACLs cover."""

from __future__ import annotations

import pytest

from quorate.cluster.values.log.topics import all_topics, legacy_topics, owner_topic, reading_group, tasks_topic


@pytest.mark.parametrize("prefix", ["quorate", "shop.eu", "shop.delay"])
def test_every_topic_is_read_with_the_group_of_the_task_topic(prefix: str) -> None:
    topics = [*all_topics(prefix), owner_topic(prefix), *legacy_topics(prefix)]
    assert {reading_group(topic) for topic in topics} == {tasks_topic(prefix)}
