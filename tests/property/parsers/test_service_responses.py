"""Every body of a successful response from an HTTP service becomes a result. An exception would repeat the request."""

from __future__ import annotations

from hypothesis import example, given

from quorate.executor.handlers.http_service import _decode_body  # the public caller needs a server
from tests.property.parsers.damage import spliced


def test_a_body_is_decoded_by_its_content_type() -> None:
    body = '{"id": "é"}'
    assert _decode_body("Application/JSON; charset=utf-8", body.encode()) == {"id": "é"}
    assert _decode_body("text/plain", body.encode()) == body
    assert _decode_body("image/png", body.encode()) == body.encode()


@given(spliced(b'{"id": [1, "a"]}'))
@example(b"[" * 100_000)
def test_a_damaged_body_raises_no_error(body: bytes) -> None:
    for content_type in ("application/json", "text/plain", ""):
        _decode_body(content_type, body)
