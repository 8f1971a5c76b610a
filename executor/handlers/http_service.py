"""Runs an existing HTTP service as a handler: `--http charge=https://pay.example.com/charges`.

Each task is one POST request with a JSON body. Keyword arguments are sent as an object, a single positional argument as
the body itself, and several as an array. The response body is the task's result.

| Header | Value |
|---|---|
| `Idempotency-Key` | Identifies the task, and is the same in every attempt. `checks.http` uses this value too |
| `Quorate-Attempt` | The attempt number |
| `Quorate-Time-Left` | Seconds until the request times out |
| `traceparent` | The trace in which the task was submitted, if any |

| Status | Outcome |
|---|---|
| 2xx | Done |
| 409, 425, 429, 503 with `Retry-After` | Retried after that time |
| 408, 409, 425, 429, 5xx, no response | Retried with the usual backoff |
| Any other | Failed permanently |

If the task is cancelled or times out, the connection is closed. The service may keep working, and a retry sends it the
same idempotency key.

Handler options follow a `#` and are not sent to the service: `https://...#timeout_s=600&max_running=4`. Credentials
come from the node's environment: `QUORATE_HTTP_AUTHORIZATION_CHARGE` is the `Authorization` header for `charge`.
"""

from __future__ import annotations

import json
import os
import re
import ssl
import time
from collections.abc import Mapping, Sequence
from datetime import UTC, date
from decimal import Decimal
from email.utils import parsedate_to_datetime
from typing import Any
from urllib.parse import parse_qsl, urlsplit
from uuid import UUID

from quorate.executor.checks.identity import public_identity
from quorate.executor.errors import HandlerError, HandlerLoadError, RetryLater
from quorate.executor.handlers.context import Context
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.http_connection import Connections, NoHttpResponse
from quorate.executor.handlers.registry import RegisteredHandler
from quorate.executor.handlers.source import AUTHORIZATION_PREFIX
from quorate.executor.retries import AFTER_MAX_S, Retry
from quorate.executor.values.encoding.payload import PAYLOAD_BYTES_MAX

TIMEOUT_S = 60.0
TEXT_CHARS_MAX = 300  # of a response body that is quoted in an error message
BODY_BYTES_MAX = PAYLOAD_BYTES_MAX
_RETRY_AFTER_STATUSES = frozenset({409, 425, 429, 503})
_TRANSIENT_STATUSES = frozenset({408, 409, 425, 429})
_OPTIONS = {"timeout_s": float, "max_running": int}


class ServiceFailed(Exception):
    """The request failed or its outcome is unknown. It can be retried."""


class ServiceRefused(Exception):
    """The request failed permanently, because it is invalid or its response is too large."""


def load_services(parts: Sequence[str]) -> Mapping[str, RegisteredHandler]:
    """Return a handler for each `NAME=URL` string. Raises `HandlerLoadError`."""
    found: dict[str, RegisteredHandler] = {}
    for part in parts:
        name, _, target = part.partition("=")
        url, _, options = target.partition("#")
        try:
            declaration = Handler(
                name=name,
                is_async=True,
                guarantee=Guarantee.AT_LEAST_ONCE,
                retry=Retry(never=(ServiceRefused,)),
                **{"timeout_s": TIMEOUT_S, **_read_options(options)},
            )
            authorization = os.environ.get(_authorization_variable(name))
            service = HttpService(name, url, authorization, timeout_s=declaration.timeout_s or TIMEOUT_S)
        except HandlerError as error:
            # The message omits the URL, which may contain a password or an API key.
            raise HandlerLoadError(f"HTTP service {name!r}: {error}") from None
        found[name] = RegisteredHandler(declaration=declaration, function=service)
    return found


def _authorization_variable(service: str) -> str:
    """Return the name of the environment variable with a service's authorization."""
    return AUTHORIZATION_PREFIX + re.sub(r"\W", "_", service).upper()


def _read_options(text: str) -> dict[str, Any]:
    """Parse the options that follow the `#`. Raises `HandlerError` for an unknown or invalid option."""
    found: dict[str, Any] = {}
    for name, value in parse_qsl(text, keep_blank_values=True):
        if name not in _OPTIONS:
            raise HandlerError(f"unknown option {name!r}; the options after # are {' and '.join(_OPTIONS)}")
        try:
            found[name] = _OPTIONS[name](value)
        except ValueError:
            raise HandlerError(f"{name} is {value!r}; expected a number") from None
    return found


class HttpService:
    """The handler function for one service. Many tasks can call it concurrently."""

    def __init__(self, name: str, url: str, authorization: str | None = None, *, timeout_s: float = TIMEOUT_S) -> None:
        try:
            parts = urlsplit(url)
            port = parts.port
        except ValueError:
            raise HandlerError("the URL has an invalid host or port") from None
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise HandlerError("expected NAME=URL, with an http or https URL")
        if "@" in parts.netloc:
            raise HandlerError(f"the URL must not contain credentials; set {_authorization_variable(name)} instead")
        self._display_url = f"{parts.scheme}://{parts.netloc}{parts.path}"
        tls = ssl.create_default_context() if parts.scheme == "https" else None
        port = port or (80 if tls is None else 443)
        self._connections = Connections(parts.hostname, port, tls, body_bytes_max=BODY_BYTES_MAX)
        head = [
            f"POST {parts.path or '/'}{'?' if parts.query else ''}{parts.query} HTTP/1.1",
            f"Host: {parts.netloc}",
            "Accept-Encoding: identity",
            "Content-Type: application/json",
            "Accept: application/json, */*;q=0.5",
            f"Quorate-Time-Left: {timeout_s:g}",
        ]
        if authorization:
            head.append(f"Authorization: {authorization}")
        # A space in the URL would add a fourth part to the request line, `POST path HTTP/1.1`.
        if not all(line.isascii() and line.isprintable() for line in head) or head[0].count(" ") != 2:
            raise HandlerError(
                "the URL and the authorization value must be printable ASCII; in the URL, write a space as %20 and "
                "an international host name in Punycode (xn--...)"
            )
        self._head = "\r\n".join(head)

    async def __call__(self, *args: Any, context: Context, **kwargs: Any) -> Any:
        body = _encode_body(args, kwargs)
        trace = f"traceparent: {context.trace}\r\n" if context.trace else ""
        head = (
            f"{self._head}\r\nIdempotency-Key: {public_identity(context, '')}\r\nQuorate-Attempt: {context.attempt}\r\n"
            f"{trace}Content-Length: {len(body)}\r\n\r\n"
        )
        try:
            with context.io("http"):
                response = await self._connections.send(head.encode() + body)
        except (OSError, NoHttpResponse) as error:
            raise ServiceFailed(f"{self._display_url} did not answer: {error}") from None
        return self._result_or_raise(response.status, response.headers, response.body)

    def _result_or_raise(self, status: int, headers: Mapping[str, str], body: bytes) -> Any:
        if 200 <= status < 300:
            if len(body) > BODY_BYTES_MAX:
                raise ServiceRefused(
                    f"{self._display_url} succeeded with status {status}, but its response has more than "
                    f"{BODY_BYTES_MAX} bytes"
                )
            return _decode_body(headers.get("content-type", ""), body)
        text = body[:TEXT_CHARS_MAX].decode("utf-8", "replace").strip()
        message = f"{self._display_url} answered {status}" + (f": {text}" if text else "")
        if status in _RETRY_AFTER_STATUSES:
            after_s = parse_retry_after(headers.get("retry-after", ""), time.time())
            if after_s is not None:
                raise RetryLater(after_s, message)
        if status in _TRANSIENT_STATUSES or status >= 500:
            raise ServiceFailed(message)
        if 300 <= status < 400:
            message = (
                f"{self._display_url} answered {status} with a redirect to "
                f"{headers.get('location', 'an unspecified location')}; redirects are not followed, so configure that "
                "URL instead"
            )
        raise ServiceRefused(message)


def parse_retry_after(retry_after: str, now_s: float) -> float | None:
    """Convert a `Retry-After` header to seconds, or return `None` if it is invalid. `now_s` is Unix time."""
    text = retry_after.strip()
    if text.isdecimal():
        return min(float(text), AFTER_MAX_S)
    try:
        moment = parsedate_to_datetime(text)
    except ValueError:
        return None
    if moment.tzinfo is None:
        moment = moment.replace(tzinfo=UTC)
    return min(max(0.0, moment.timestamp() - now_s), AFTER_MAX_S)


def _encode_body(args: Sequence[Any], kwargs: Mapping[str, Any]) -> bytes:
    if args and kwargs:
        raise ServiceRefused("an HTTP service takes either keyword arguments or positional arguments, not both")
    value: object = kwargs
    if args:
        value = args[0] if len(args) == 1 else args
    try:
        return json.dumps(value, default=_json_default, allow_nan=False).encode()
    except (TypeError, ValueError) as error:
        raise ServiceRefused(f"the arguments cannot be encoded as JSON: {error}") from None


def _json_default(value: object) -> str:
    if isinstance(value, date):  # includes datetime
        return value.isoformat()
    if isinstance(value, Decimal | UUID):
        return str(value)
    raise TypeError(f"{type(value).__name__} is not JSON serializable; send bytes as base64 text")


def _decode_body(content_type: str, body: bytes) -> Any:
    """Return the task's result: parsed JSON, text or raw bytes, depending on the content type."""
    if not body:
        return None
    kind = content_type.partition(";")[0].strip().lower()
    if kind == "application/json" or kind.endswith("+json"):
        try:
            return json.loads(body)
        except (ValueError, RecursionError):
            return body.decode("utf-8", "replace")
    return body.decode("utf-8", "replace") if kind.startswith("text/") else body
