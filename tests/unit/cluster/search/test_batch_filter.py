"""A search skips a batch of unfinished tasks only if none of them matches."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from quorate import TaskQuery, TaskState
from quorate.cluster.node.search.matches import Matches
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import ALIAS, HIDDEN, TAGS, Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.executor import encode_arguments

KEY = 880_042
ARGUMENTS = (1_247_113, "ΟΔΟΣ", "10\N{NO-BREAK SPACE}EUR", "O'Hara\\", 1.5, None, datetime(2027, 1, 31, tzinfo=UTC))
OPTIONS = {TAGS: ["Job\\7"], ALIAS: "Invoice 9", HIDDEN: ["0"]}


def matches(**query):
    return Matches(TaskQuery(**query), 10, SimpleNamespace(), lambda _: TaskState.WAITING, 0)


@pytest.mark.parametrize("is_delayed", [False, True])
@pytest.mark.parametrize("options", [{}, OPTIONS])
@pytest.mark.parametrize(
    "query",
    [
        *(
            {"words": (word,)}
            for word in ("4711", "οδος", "10\xa0eur", "o'hara\\", "1.5,", "none", "2027-01-31", "***")
        ),
        *({"words": words} for words in ((str(KEY),), ("confirm", "4711"), ("4712",), ("9" * 30,), ("invoice",))),
        *({"tags": ("Job\\7",)}, {"alias": "Invoice 9"}, {"handler": "confirm"}, {"handler": "other"}),
    ],
)
def test_the_filter_agrees_with_the_match(query, options, is_delayed):
    envelope = Envelope(handler="confirm", arguments=encode_arguments(ARGUMENTS, {}), options=options)
    encoded = encode_envelope(envelope)
    value = encode_delayed(Delayed(1, "normal", encoded)) if is_delayed else header_of(QueueId("confirm")) + encoded
    page = matches(**query)
    page.add_unfinished(KEY, envelope, "normal")
    assert page.may_match_any([encode_key(KEY), b""], [value, b"damaged"]) == bool(page)
