"""Mistyped settings, options and files give their parser's documented error, and no other exception."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given

from quorate.cluster.client.submitting.json_tasks import parse_json, task_from_json
from quorate.cluster.kafka.queries.search_cursor import parse_cursor
from quorate.cluster.values.configuration.addresses import bound_address, parse_addresses
from quorate.cluster.values.configuration.api_roles import read_callers
from quorate.cluster.values.configuration.durations import parse_duration
from quorate.cluster.values.configuration.kafka_properties import kafka_access, overlaid, read_properties_file
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.formats.checkpoint import parse_pointer
from quorate.cluster.values.settings import read_settings
from quorate.cluster.values.timing import read_moment
from quorate.executor.handlers.http_service import parse_retry_after
from tests.property.parsers.damage import PER_SAMPLE, spliced, wrong_fields, wrong_text

TEXTS: dict[str, tuple[str, Callable[[str], object], tuple[type[Exception], ...]]] = {
    "duration": ("1h 2.5m", lambda text: parse_duration(text, "--delay"), (Refused,)),
    "time": ("2027-01-31T09:00+01:00", read_moment, (Refused,)),
    "local time": ("2027-03-28T01:30", lambda text: read_moment(text, "Europe/Berlin"), (Refused,)),
    "time zone": ("UTC", lambda text: read_moment("2027-01-31T09:00", text), (Refused,)),
    "addresses": ("a:1,[::1]:7101", parse_addresses, (SettingsError,)),
    "bind": ("::,7001=b:17001", lambda text: bound_address(text, "a:7001"), (SettingsError,)),
    "tokens": ("# all\nread web 0123456789abcdef\n", lambda text: read_callers(text, "tokens"), (SettingsError,)),
    "jaas": ("P username='u';", lambda text: overlaid({"sasl.jaas.config": text}, {}), (SettingsError,)),
    "cursor": ("12:345", parse_cursor, (Refused,)),
    "checkpoint pointer": ("checkpoint:7:10:10:12", parse_pointer, ()),
    "retry-after": ("Sun, 31 Jan 2027 08:00:00 +0100", lambda text: parse_retry_after(text, 0.0), ()),
    "task": ('{"handler":"h","args":[1]}', lambda text: task_from_json(parse_json(text, "x"), "x"), (Refused,)),
}
FILES: dict[str, tuple[str, Callable[[Path], object]]] = {
    "properties": ("#\na.b:\\\n c", lambda path: kafka_access("a:1", path, {})),
    "secret file": ("x.file=secret", lambda path: kafka_access("a:1", path, {})),
    "settings": ('a=1\nb=["c"]\n[kafka]\nd.e=2', lambda path: read_settings(path, {"a", "b"})),
}


@pytest.mark.parametrize("name", TEXTS)
def test_mistyped_text_gives_only_the_documented_error(name: str) -> None:
    valid, parse, errors = TEXTS[name]
    assert parse(valid)

    def check(text: str) -> None:
        with suppress(*errors):
            parse(text)

    for text in wrong_text(valid):
        check(text)
    PER_SAMPLE(given(spliced(valid))(check))()


@pytest.mark.parametrize("name", FILES)
def test_a_damaged_file_is_a_settings_error(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    valid, parse = FILES[name]
    monkeypatch.chdir(tmp_path)
    Path("secret").write_text("word")
    file = Path("file")
    file.write_text(valid)
    assert parse(file)

    def check(content: bytes) -> None:
        file.write_bytes(content)
        with suppress(SettingsError):
            parse(file)

    for text in wrong_text(valid):
        check(text.encode())
    PER_SAMPLE(given(spliced(valid.encode()))(check))()


def test_a_wrong_field_of_a_json_task_is_refused() -> None:
    task = {"handler": "h", "args": [1], "priority": "high", "unique": "u", "tenant": "t", "expires_s": 9}
    for valid in (task | {"delay_s": "5m"}, task | {"at": "2020-01-31T08:00Z"}):
        assert task_from_json(valid, "line 1").handler == "h"
        for wrong in wrong_fields(valid):
            with suppress(Refused):
                task_from_json(wrong, "line 1")


def test_javas_surrogate_pairs_are_one_character(tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text(r"sasl.password=a\uD83D\uDD11")
    assert read_properties_file(file) == {"sasl.password": "a\N{KEY}"}
    file.write_text(r"sasl.password=a\uD83D")
    with pytest.raises(SettingsError, match="half of a surrogate pair"):
        read_properties_file(file)
