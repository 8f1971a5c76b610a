"""Valid messages from a runner are read unchanged, and invalid ones give only the error that the node handles."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgpack
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import astuple

from quorate.executor import encode_value
from quorate.executor.engine.check_outcome import check_outcome
from quorate.executor.errors import FrameError
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.parameters import describe_parameters, misfit, takes_by_name
from quorate.executor.running.ipc.frames import PROTOCOL
from quorate.executor.running.runners.messages import WorkerReady, parse_message
from quorate.executor.values.task import Answer, CheckResult, Lane, Outcome, Sample, Status
from tests.property.parsers.damage import spliced, wrong_fields


def reports(number: int, seconds: float, text: str) -> list[list[Any]]:
    """Return one valid message of each type except `hello`."""
    sample = list(Sample(seconds, 0.5))
    row = [number, Status.FAILED.value, b"", text, text, sample, None, [[text], seconds, False, b"", b""]]
    return [
        ["done", [number], [[number, *sample]]],
        ["ended", [row]],
        ["abandoned", [row]],
        ["beat", 1000, seconds, number, seconds, 0, [[number, 1000, 1]]],
        ["stopped", [number]],
        ["recalled", [number]],
        ["progress", number, seconds, None, text],
        ["log", [[number, [["output", number, b"text"]]]]],
        ["waits", number, True],
        ["refused", text],
    ]


def hello(handler: Handler) -> Any:
    return msgpack.unpackb(msgpack.packb(["hello", PROTOCOL, 1, msgpack.packb([handler.to_fields()])]))


MESSAGES = [hello(Handler(name="mail", lane=Lane.IO_SHORT, timeout_s=5.0, parameters="to")), *reports(1, 0.5, "text")]


@given(st.integers(1, 2**63 - 1), st.floats(0.001, 1e9), st.text(min_size=1, max_size=9))
def test_a_valid_message_keeps_its_values(number: int, seconds: float, text: str) -> None:
    for message in reports(number, seconds, text):
        assert msgpack.packb(astuple(parse_message(message))) == msgpack.packb(message[1:])
    handler = Handler(name=text, timeout_s=seconds, max_running=number)
    assert parse_message(hello(handler)) == WorkerReady(handlers=(handler,))


def test_a_message_with_a_wrong_field_is_accepted_or_a_frame_error() -> None:
    for message in MESSAGES:
        for wrong in wrong_fields(message):
            with suppress(FrameError):
                parse_message(wrong)


@given(st.one_of([spliced(msgpack.packb(message)) for message in MESSAGES]))
def test_a_damaged_message_is_accepted_or_a_frame_error(data: bytes) -> None:
    # Read only the first value, so that trailing bytes do not keep the message from reaching the parser.
    unpacker = msgpack.Unpacker(max_buffer_size=10_000)
    unpacker.feed(data)
    try:
        message = unpacker.unpack()
    except (ValueError, msgpack.UnpackException):
        return
    with suppress(FrameError):
        parse_message(message)


def test_a_check_has_an_answer_even_if_its_result_is_damaged() -> None:
    def checked(result: bytes) -> CheckResult | None:
        return check_outcome(Outcome(1, 1, Status.DONE, result), "mail", None).checked

    for answer in Answer:
        valid = encode_value([answer.value, "why"])
        assert checked(valid) == CheckResult(answer, "why")
        assert all(checked(valid[:length]) is not None for length in range(len(valid)))
        assert all(checked(encode_value(wrong)) is not None for wrong in wrong_fields([answer.value, "why"]))


def send(to: str, /, subject: str = "", *, copy: bool, **more: object) -> None:
    """Serve as a sample signature."""


def test_a_described_signature_accepts_the_same_calls_as_its_function() -> None:
    parameters = describe_parameters(send)
    assert [misfit(parameters, count, ["copy", "other"]) is None for count in range(4)] == [False, True, True, False]
    assert misfit(parameters, 1, []) is not None


@given(spliced("to, /, subject=, *, copy, **more"))
@example("to, **")
@example("=")
def test_a_damaged_signature_raises_no_error(parameters: str) -> None:
    assert isinstance(misfit(parameters, 1, ["copy"]), str | None)
    assert isinstance(takes_by_name(parameters, "copy"), bool)
