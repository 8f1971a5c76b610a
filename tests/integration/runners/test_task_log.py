"""A handler's output and log records reach the node's log once, tagged with the task or in the user's own format."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.executor import Form
from tests.integration.runners.runner_driver import Runner

PAYS = """
from quorate.executor import handler

log = logging.getLogger("shop")

@handler
def pay(amount):
    log.debug("details of %s", amount)
    log.info("paid %s", amount)
    print("thanks\\nfor", amount)
"""
TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3} "


@pytest.fixture
def said(start_runner: Callable[..., Runner], tmp_path: Path) -> Callable[..., tuple[int, str, str]]:
    """Return a function that runs `pay` under a logging configuration, and returns its key, log and captured output."""

    def pay(configuration: str, log: str = "text", form: Form = Form.PROCESS) -> tuple[int, str, str]:
        (tmp_path / "shop.py").write_text(f"import logging, logging.config, sys\n{configuration}\n{PAYS}")
        runner = start_runner(form, "shop", folder=tmp_path, log=log)
        number = runner.run("pay", 5)
        status, *_, output, _ = runner.outcome(number)
        assert status == "done"
        return number + 100, runner.close(), output

    return pay


@pytest.mark.parametrize(
    "configuration",
    [
        "",
        "logging.basicConfig(level=logging.INFO)",
        "logging.getLogger().addHandler(logging.NullHandler(logging.ERROR))",
    ],
    ids=["none", "a level and no format", "an error tracker"],
)
@pytest.mark.parametrize("form", [Form.PROCESS, Form.THREADS])
def test_each_line_is_logged_once_with_handler_key_and_attempt(
    said: Callable[..., tuple[int, str, str]], configuration: str, form: Form
) -> None:
    key, log, kept = said(configuration, form=form)
    task = f"handler=pay key={key} attempt=1"
    expected = [f"INFO shop {task} paid 5", f"INFO output {task} thanks", f"INFO output {task} for 5"]
    assert [re.sub(TIME, "", line) for line in log.splitlines()] == expected
    assert kept == "INFO shop: paid 5\nthanks\nfor 5\n"


def test_a_user_defined_log_level_applies(said: Callable[..., tuple[int, str, str]]) -> None:
    assert "details of 5" in said("logging.basicConfig(level=logging.DEBUG)")[1]
    assert "paid 5" not in said("logging.getLogger().setLevel(logging.ERROR)")[1]


@pytest.mark.parametrize("log_form", ["text", "json"])
def test_a_user_defined_log_format_is_preserved(said: Callable[..., tuple[int, str, str]], log_form: str) -> None:
    _, log, kept = said("logging.basicConfig(level=logging.INFO, format='my %(name)s: %(message)s')", log_form)
    assert log.splitlines()[0] == "my shop: paid 5"
    assert (log.count("paid 5"), kept) == (1, "my shop: paid 5\nthanks\nfor 5\n")


def test_a_record_with_its_own_log_handler_is_not_duplicated(
    said: Callable[..., tuple[int, str, str]], tmp_path: Path
) -> None:
    _, log, _ = said("logging.getLogger('shop').addHandler(logging.StreamHandler(sys.stdout))")
    assert log.count("paid 5") == 1
    _, log, _ = said(f"logging.getLogger('shop').addHandler(logging.FileHandler({str(tmp_path / 'shop.log')!r}))")
    assert "paid 5" not in log
    assert (tmp_path / "shop.log").read_text() == "paid 5\n"


def test_json_log_lines_include_the_task_fields(said: Callable[..., tuple[int, str, str]]) -> None:
    own = json.dumps({"event": "mine"})
    key, log, _ = said(f"print({own!r})", "json")
    first, paid, *printed = log.splitlines()
    assert first == own  # printed at import
    fields = json.loads(paid)
    assert fields.pop("time").endswith("+00:00")
    assert fields == {
        "level": "INFO",
        "logger": "shop",
        "message": "paid 5",
        "handler": "pay",
        "key": key,
        "attempt": 1,
    }
    assert [json.loads(line)["message"] for line in printed] == ["thanks", "for 5"]


def test_printed_json_is_unchanged_and_a_missing_newline_is_added(
    start_runner: Callable[..., Runner], tmp_path: Path
) -> None:
    (tmp_path / "words.py").write_text(
        "import sys\nfrom quorate.executor import handler\n@handler\ndef say(text): sys.stdout.write(text)\n"
    )
    runner = start_runner(Form.PROCESS, "words", folder=tmp_path, log="text")
    for text in ('{"event": "mine"}\n', "no end", "x" * 40_000):
        runner.outcome(runner.run("say", text))
    first, second, third = runner.close().splitlines()
    assert first == '{"event": "mine"}'
    assert second.endswith("key=102 attempt=1 no end")
    assert third.endswith("x" * 40_000)


UNUSUAL_HANDLERS = """
class WithoutStream(logging.StreamHandler):
    def __init__(self): logging.Handler.__init__(self)
class ReadOnly(WithoutStream):  # as in dill
    stream = property(lambda self: sys.stderr)
class Unreadable(WithoutStream):
    stream = property(lambda self: 1 / 0)
class Unflushable(logging.StreamHandler):
    def flush(self): raise RuntimeError("not connected yet")
for kind in (WithoutStream, Unreadable, Unflushable):
    logging.getLogger("library").addHandler(kind())
logging.getLogger("shop").addHandler(ReadOnly())
"""
OWN_BEHAVIOR = """
class Shouting(logging.StreamHandler):
    def emit(self, record):
        self.stream.fileno()
        self.stream.buffer.write(f"{record.getMessage().upper()}\\n".encode(self.stream.encoding))
filtered = logging.StreamHandler()
filtered.addFilter(lambda record: "paid" not in record.msg)
logging.basicConfig(level=logging.INFO, handlers=[Shouting(), filtered])
"""
REWRAPPED_STREAMS = """
import io
assert (sys.stdout.name, sys.stdout.mode, sys.stdout.buffer.mode) == ("<stdout>", "w", "wb")
assert (sys.stderr.buffer.name, sys.stderr.buffer.fileno(), sys.stderr.buffer.raw.fileno()) == ("<stderr>", 2, 2)
old = sys.stdout
sys.stdout = io.TextIOWrapper(old.detach(), line_buffering=old.line_buffering, write_through=old.write_through)
"""


def test_log_handlers_that_cannot_be_redirected_do_not_fail_the_start(
    said: Callable[..., tuple[int, str, str]],
) -> None:
    _, log, kept = said(UNUSUAL_HANDLERS)
    assert (log.count("paid 5"), kept) == (1, "paid 5\nthanks\nfor 5\n")


def test_a_root_handler_keeps_its_class_and_its_filters(said: Callable[..., tuple[int, str, str]]) -> None:
    assert said(OWN_BEHAVIOR)[2] == "PAID 5\nthanks\nfor 5\n"


@pytest.mark.parametrize(
    "configuration",
    [REWRAPPED_STREAMS, "import io; sys.stdout = io.TextIOWrapper(sys.stdout.buffer, encoding='utf-8')"],
    ids=["detached", "buffered"],
)
def test_a_module_can_wrap_the_standard_streams(said: Callable[..., tuple[int, str, str]], configuration: str) -> None:
    assert said(configuration)[2] == "INFO shop: paid 5\nthanks\nfor 5\n"
