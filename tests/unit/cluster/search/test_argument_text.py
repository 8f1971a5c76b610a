"""The short descriptions of arguments, and the secrets that they mask."""

from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import wraps
from typing import Annotated, NamedTuple, NewType

import pytest
from pydantic import AliasChoices, BaseModel, Field, Secret, SecretBytes, SecretStr

from quorate import HandlerError, Refused, handler, new_task
from quorate.cluster.values.argument_text import TEXT_CHARACTERS_MAX, arguments_text, arguments_texts, hidden_by
from quorate.cluster.values.tags import TAGS_MAX, inherit
from quorate.cluster.values.task import CELERY_MESSAGE
from quorate.cluster.values.workers.manifest import encode_manifest, hidden_in
from quorate.executor import Handler, encode_arguments
from quorate.executor.internal_api import RunnableHandlers, hidden_arguments
from tests.timing import assert_fast_once, timed


def text(*args, **kwargs):
    encoded = encode_arguments(args, kwargs)
    assert arguments_texts([encoded]) == [arguments_text(encoded)]
    return arguments_text(encoded)


def test_arguments_read_like_a_call():
    assert text() == ""
    assert text(1, "a\n", [None, b"x"], to={"b": 1.5}) == "1, 'a\\n', [None, b'x'], to={'b': 1.5}"
    assert text(Decimal("9.90"), at=datetime(2027, 1, 31, tzinfo=UTC)) == "9.90, at=2027-01-31 00:00:00+00:00"
    assert text(max_tokens=5, key="k", passenger="ann") == "max_tokens=5, key='k', passenger='ann'"
    assert arguments_texts([b"\xc1"]) == ["(unreadable)"]


@pytest.mark.parametrize(
    "value",
    [
        {"Password": "hunter2"},
        {"user": {"api_key": ["hunter2"]}},
        {"headers": [["X-Auth-Token", "hunter2"]]},
        "postgres://ann:hunter2@db/shop",
        "https://x.example/?a=1&access_token=hunter2&b=2",
        "Authorization: Token hunter2",
        "Cookie: a=1; sessionid=hunter2",
        "{'X-Secret-Key': 'hunter2'}",
        "passphrase=correct hunter2 battery",
        "postgres://ann:a/hunter2@db/shop",
        {"tokenString": "hunter2"},
        ("Authorization", "hunter2"),
        [[b"authorization", b"hunter2"]],
        '{"client_secret": "say \\" hunter2"}',
        "{'credentials': {'a': 1, 'b': 'hunter2'}}",
        "x" * 70 + " password='hunter2" + "2" * 5000,
        b'{"token": "hunter2"}',
        "https://aws:" + "hunter2" * 40 + "@example.com/simple",
        "https://aws:" + "hunter2" * 400 + "@example.com/simple",
        "private_key=-----BEGIN KEY-----\nhunter2\n-----END KEY-----",
        "-----BEGIN RSA PRIVATE KEY-----\nhunter2",
        "Cookie: a=1, b=hunter2",
        "Authorization: id=ann&signature=hunter2",
    ],
)
def test_a_secret_is_masked_wherever_its_name_appears(value):
    assert "hunter" not in text(4711, value) + text(value=value)
    assert "***" in text(value)


@pytest.mark.parametrize(
    "large", ["x" * 500_000, b"x" * 500_000, list(range(100_000)), [["y" * 100] * 70] * 70, dict.fromkeys(range(9999))]
)
def test_a_large_value_does_not_displace_the_order_number(large):
    for shown in (text(large, 4711), text({"body": large, "order": 4711}), text(body=large, order=4711)):
        assert "4711" in shown
        assert len(shown) <= TEXT_CHARACTERS_MAX


def test_the_text_after_a_secret_stays_if_the_secrets_end_is_evident():
    assert text("/a?token=x-1&order=4711") == "'/a?token=***&order=4711'"
    assert text('{"token": 7, "order": 4711}') == """'{"token": ***, "order": 4711}'"""


def test_few_values_of_large_arguments_are_examined():
    assert_fast_once(timed(lambda: text(*["token" * 320] * 400)), 1.0)


def test_a_celery_task_shows_its_reprs_and_never_its_message():
    message = {CELERY_MESSAGE: ["{}", b"hunter2"]}
    assert text("(4711,)", "{'password': 'hunter2', 'a': 1}", **message) == "(4711,) {'password': ***, 'a': 1}"
    assert "4711" in text("x" * 1024, "{'order': 4711}", **message)


class Card(BaseModel):
    number: Annotated[SecretStr | None, Field(alias="pan")]
    owner: str


@dataclass
class Wallet:
    cards: list[Card]
    pin: Secret[int]


def test_a_declaration_hides_secret_types_and_the_positions_of_secret_names():
    def pay(context, order, token, wallet: Wallet, seed: SecretBytes, later: "Undefined", *, note): ...  # noqa: F821

    wrapper = wraps(pay)(lambda *args, **kwargs: None)
    assert hidden_arguments("pay", wrapper, ["note"]) == ("1", "3", "note", "number", "pan", "pin", "seed")
    assert hidden_arguments("pay", lambda *passwords: None, False) == ("*",)
    with pytest.raises(HandlerError, match="expected True or a list of names"):
        hidden_arguments("pay", pay, "note")


Pin = NewType("Pin", SecretStr)


class Login(NamedTuple):
    user: str
    password: str


@handler
def unlock_later(order: int, safe: "Safe", pin: Pin, logins: list[Login]): ...


class Safe(BaseModel):
    code: SecretStr = Field(validation_alias=AliasChoices("c", "code"))


def test_a_loaded_handler_hides_later_classes_new_types_and_named_tuples():
    assert RunnableHandlers()["unlock_later"].declaration.hidden == ("2", "3", "c", "code", "logins", "pin")


def test_a_handler_that_declares_only_its_parameters_hides_their_positions():
    handlers = [Handler(name="a", parameters="user, password=, *, token"), Handler(name="b", hidden=("pin",))]
    expected = [("a", {"1"}), ("b", {"pin"})]
    assert [(each.name, hidden_by(each)) for each in handlers] == expected
    assert hidden_in(encode_manifest([*handlers, Handler(name="c")]).data) == expected
    assert [Handler.from_fields(each.to_fields()) for each in handlers] == handlers


@pytest.mark.parametrize("tags", ["job-7", [""], [7], ["a\nb"], ["x" * 101], list("abcdefghijklmnopq")])
def test_invalid_tags_are_refused(tags):
    with pytest.raises(Refused, match="tag"):
        new_task("mail", (), tags=tags)


def test_a_deep_subtask_keeps_its_own_tags_and_the_oldest_ones():
    tags = ()
    for depth in range(100):
        tags = inherit(tags, [str(depth)])
    assert tags == (*map(str, range(TAGS_MAX - 1)), "99")
