"""Task IDs and option values round-trip, and other input gives only the documented error or None."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import product

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.client.submitting.json_tasks import parse_arguments
from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.formats.envelope import KEY_MAX, decode_key, decode_keys, encode_key
from quorate.cluster.values.guarantees import parse_guarantee
from quorate.cluster.values.log.records import parse_place
from quorate.cluster.values.task_ids import parse_key, uuid_of
from quorate.cluster.web.api.requests import parse_flag
from quorate.executor.errors import HandlerError
from quorate.executor.handlers import guarantee
from quorate.executor.handlers.declaration import parse_lane
from quorate.executor.values.task import Lane
from tests.property.parsers.damage import spliced, wrong_text


def parse_kill(text: str) -> bool:
    return parse_flag({"kill": text}, "kill")


# A valid text, its parser, and the errors that the parser may raise.
PARSERS: list[tuple[str, Callable[[str], object], tuple[type[Exception], ...]]] = [
    ("true", parse_kill, (Refused,)),
    ("4097", parse_key, ()),
    (uuid_of(4097), parse_key, ()),
    ("3:70", parse_place, ()),
    ('[1, {"a": 2}]', parse_arguments, (Refused,)),
    ("at-most-once", parse_guarantee, (Refused,)),
    ("at-most-once", partial(guarantee.parse_guarantee, "mail"), (HandlerError,)),
    ("always", partial(guarantee.parse_check_when, "mail"), (HandlerError,)),
    ("io-short", partial(parse_lane, "mail"), (HandlerError,)),
]


@given(st.integers(1, KEY_MAX), st.integers(0, 2**56 - 1))
def test_ids_and_arguments_round_trip(key: int, salt: int) -> None:
    assert parse_key(str(key)) == parse_key(uuid_of(key, salt)) == decode_key(encode_key(key)) == key
    assert parse_place(f"{key % 1000}:{salt}") == (key % 1000, salt)
    assert parse_arguments(json.dumps([key, {"salt": salt}])) == [key, {"salt": salt}]


def test_every_option_value_round_trips() -> None:
    assert (parse_kill("true"), parse_kill("false")) == (True, False)
    assert all(parse_lane("mail", one.value) is one for one in Lane)
    assert all(guarantee.parse_check_when("mail", one.value) is one for one in guarantee.CheckWhen)
    for one in guarantee.Guarantee:
        assert parse_guarantee(one.value) is guarantee.parse_guarantee("mail", one.value) is one


@given(st.one_of([spliced(valid) for valid, _, _ in PARSERS]))
def test_damaged_text_gives_only_the_documented_error(text: str) -> None:
    for _, parse, errors in PARSERS:
        with suppress(*errors):
            parse(text)


def test_mistyped_text_gives_only_the_documented_error() -> None:
    for valid, parse, errors in PARSERS:
        assert parse(valid)
        for text in wrong_text(valid):
            with suppress(*errors):
                parse(text)


def test_record_keys_decode_the_same_in_bulk_and_one_by_one() -> None:
    samples = [None, b"", b"1" * 7, b"1" * 9, *map(encode_key, (0, 1, KEY_MAX, KEY_MAX + 1))]
    for keys in product(samples, repeat=3):
        try:
            expected = tuple(map(decode_key, keys))
        except RecordError:
            expected = None
        assert decode_keys(keys) == expected
