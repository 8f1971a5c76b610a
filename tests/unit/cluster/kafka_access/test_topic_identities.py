"""Which changes of a topic's ID count as a replacement."""

import pytest

from quorate.cluster.kafka.topics.topic_watch import TopicWatch

MISSING = "missing"


@pytest.mark.parametrize(
    ("stamps", "replacements"),
    [([None, 1], 0), ([None, 1, 2], 1), ([None, MISSING, 1], 1), ([1, None, 1], 0), ([1, MISSING, 1], 0)],
)
def test_a_first_id_is_no_replacement(stamps, replacements):
    watch = TopicWatch("127.0.0.1:1", ["topic"])
    for request, stamp in enumerate(stamps, 1):
        watch._update(["topic"], {} if stamp is MISSING else {"topic": stamp}, request)
    assert watch.identities["topic"] == (stamps[-1], replacements)
