"""What a program says wrongly of a task is refused at the call, in a sentence that names the right word."""

from __future__ import annotations

from typing import Any

import pytest

from quorate import Client, Refused
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.values.configuration.addresses import parse_addresses
from quorate.cluster.values.errors import SettingsError


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"countdown": 3600}, "'countdown' is not a task option: did you mean 'delay_s'?"),
        ({"uniqe": "x"}, "did you mean 'unique'?"),
        ({"eta": 0}, "did you mean 'at'?"),
        ({"colour": "red"}, "the options are after, alias, at, cost, de"),
        ({"at": "9:00"}, "give a datetime with its time zone"),
    ],
)
def test_a_wrong_option_is_told_with_the_right_one(options: dict[str, Any], words: str) -> None:
    with pytest.raises(Refused) as refused:
        new_task("mail", ["a"], **options)
    assert words in str(refused.value)


def test_a_text_is_no_list_of_arguments() -> None:
    with pytest.raises(Refused, match=r"a list or a mapping, not 'abc': write \['abc'\]"):
        new_task("plain", "abc")


@pytest.mark.parametrize("address", ["http://127.0.0.1:7101", "127.0.0.1", "127.0.0.1:0", ""])
def test_what_is_no_address_is_refused_at_once(address: str) -> None:
    with pytest.raises(SettingsError, match="host:port"):
        parse_addresses(address)


def test_a_client_without_addresses_takes_those_of_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORATE_API", "127.0.0.1:7101")
    Client().close()
    monkeypatch.delenv("QUORATE_API")
    with pytest.raises(SettingsError, match="QUORATE_API"):
        Client()
