"""`checks.http`: a check that asks an HTTP service whether it has processed the task's idempotency key."""

from __future__ import annotations

import http.client
import ssl
import urllib.request
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from quorate.executor.checks.answer import CheckReturn, read_answer, require_timeout, validate_settle_time
from quorate.executor.checks.deadline import Deadline
from quorate.executor.checks.identity import public_identity, require_scope
from quorate.executor.checks.unknown_answer import unknown, without_secrets
from quorate.executor.errors import HandlerError
from quorate.executor.handlers.context import Context
from quorate.executor.values.task import Answer, CheckResult

HEADER = "Idempotency-Key"
TIMEOUT_S = 10.0
BODY_BYTES_MAX = 1_000_000  # far more than any status response needs
_PLACEHOLDER = "{idempotency_key}"


class HttpCheck:
    """A check that asks an HTTP service whether it has processed the task's idempotency key.

    The handler adds `headers(context)` to its own request. The check sends a GET request to `status_url`. It does not
    follow redirects.

    Args:
        status_url: An http or https URL that contains `{idempotency_key}` and no credentials.
        done: Status codes that mean the effect happened.
        not_done: Status codes that mean it did not happen. Every other code means unknown.
        read: If set, `read(status, body)` decides instead of `done` and `not_done`. It returns `True`, `False`, `None`,
            an `Answer` or a `CheckResult`. A body larger than 1,000,000 bytes means unknown.
        headers: Headers for the status request, such as credentials, or a function that returns them for each request.
            Their values never appear in answers or logs.
        header: Name of the header that carries the idempotency key in the handler's own request.
        is_fencing: Whether the service deduplicates requests by idempotency key, so that a request that arrives after
            the check cannot cause a second effect. If it does not, pass `False` and set `settle_s`.
        settle_s: Seconds to wait for a late request to become visible before the check is called.
        timeout_s: Time limit for the whole lookup in seconds, not counting name resolution.
        scope: Name that separates clusters which share the service: up to 64 letters, digits, dots and underscores.
        tls: TLS context, for example for a private certificate authority. Defaults to the system's trusted
            certificates.

    Raises:
        HandlerError: `status_url`, `scope`, `settle_s` or `timeout_s` is invalid, or a status code is in both `done`
            and `not_done`.
    """

    def __init__(
        self,
        status_url: str,
        *,
        done: Collection[int] = (200,),
        not_done: Collection[int] = (404,),
        read: Callable[[int, bytes], CheckReturn] | None = None,
        headers: Mapping[str, str] | Callable[[], Mapping[str, str]] | None = None,
        header: str = HEADER,
        is_fencing: bool = True,
        settle_s: float = 0.0,
        timeout_s: float = TIMEOUT_S,
        scope: str = "",
        tls: ssl.SSLContext | None = None,
    ) -> None:
        parts = urlsplit(status_url)
        self._display_url = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}"
        if parts.scheme not in ("http", "https") or not parts.hostname or _PLACEHOLDER not in status_url:
            raise HandlerError(
                f"checks.http({self._display_url!r}): expected an http or https URL that contains {_PLACEHOLDER}"
            )
        if "@" in parts.netloc:
            raise HandlerError(
                f"checks.http({self._display_url!r}): the URL must not contain credentials; pass them in headers="
            )
        if set(done) & set(not_done):
            raise HandlerError(
                f"{self!r}: done and not_done must not overlap, but both contain {sorted(set(done) & set(not_done))}"
            )
        validate_settle_time(repr(self), is_fencing=is_fencing, settle_s=settle_s)
        require_timeout(repr(self), timeout_s)
        self.is_fencing = is_fencing
        self.settle_s = settle_s
        self._url = status_url
        self._done = frozenset(done)
        self._not_done = frozenset(not_done)
        self._read = read
        self._headers = headers
        self._header = header
        self._timeout_s = timeout_s
        self._scope = require_scope(scope)
        self._tls = tls

    def __repr__(self) -> str:
        return f"checks.http({self._display_url!r})"

    def idempotency_key(self, context: Context) -> str:
        """Return the task's idempotency key, which is the same in every attempt.

        Args:
            context: The context of the task.

        Returns:
            `quorate-KEY`, or `quorate-SCOPE-KEY` if the check has a scope.
        """
        return public_identity(context, self._scope)

    def headers(self, context: Context) -> dict[str, str]:
        """Return the idempotency header to add to the handler's own request.

        Args:
            context: The context of the task.

        Returns:
            A dictionary such as `{"Idempotency-Key": "quorate-42"}`. It does not include the constructor's `headers`.
        """
        return {self._header: self.idempotency_key(context)}

    def __call__(self, context: Context, /, *args: object, **kwargs: object) -> CheckResult:
        """Request the status URL for the task.

        Args:
            context: The context of the task.
            *args: Ignored.
            **kwargs: Ignored.

        Returns:
            The answer according to `read` or the status code, or unknown after a connection error or a timeout.
        """
        status_headers = self._headers() if callable(self._headers) else self._headers or {}
        # Mask each header value in error messages, and also the token by itself in a value like "Bearer TOKEN".
        secrets = [secret for value in status_headers.values() for secret in (value, *value.split()[1:])]
        url = self._url.replace(_PLACEHOLDER, self.idempotency_key(context))
        request = urllib.request.Request(url, headers=dict(status_headers))
        with Deadline(self._timeout_s) as deadline:
            try:
                with self._opener(deadline).open(request, timeout=self._timeout_s) as response:
                    status = int(response.status)
                    body = _body(response) if self._read is not None else b""
            except (OSError, http.client.HTTPException, ValueError) as error:
                if deadline.is_expired or isinstance(error, TimeoutError):
                    return self._timed_out()
                return unknown(f"{self._display_url} did not answer", error, secrets)
            if deadline.is_expired:  # the response may be truncated
                return self._timed_out()
        return self._interpret(status, body)

    def _interpret(self, status: int, body: bytes) -> CheckResult:
        if self._read is not None:
            if len(body) > BODY_BYTES_MAX:
                return CheckResult(
                    Answer.UNKNOWN, f"the response from {self._display_url} has more than {BODY_BYTES_MAX} bytes"
                )
            try:
                answer, why = read_answer(self._read(status, body))
            except Exception as error:  # `read` is user code
                return unknown(f"read() failed on status {status} of {self._display_url}", error)
            return CheckResult(answer, without_secrets(why or f"{self._display_url} answered {status}"))
        answers = dict.fromkeys(self._done, Answer.DONE) | dict.fromkeys(self._not_done, Answer.NOT_DONE)
        return CheckResult(answers.get(status, Answer.UNKNOWN), f"{self._display_url} answered {status}")

    def _timed_out(self) -> CheckResult:
        return CheckResult(Answer.UNKNOWN, f"{self._display_url} did not answer within {self._timeout_s:g} s")

    def _opener(self, deadline: Deadline) -> urllib.request.OpenerDirector:
        """Build an opener for HTTP, HTTPS and proxies that does not raise for error statuses.

        It opens no file URLs and follows no redirects, which would send the credentials elsewhere.
        """
        opener = urllib.request.OpenerDirector()
        for handler in (urllib.request.ProxyHandler(), urllib.request.UnknownHandler()):
            opener.add_handler(handler)
        opener.add_handler(_DeadlineHandler(deadline, self._tls))
        return opener


def _body(response: http.client.HTTPResponse) -> bytes:
    """Read the body, up to one byte past the limit.

    Raises `IncompleteRead` if the body is truncated, which `read` with a size does not do by itself.
    """
    body = response.read(BODY_BYTES_MAX + 1)
    if response.length and len(body) <= BODY_BYTES_MAX:
        raise http.client.IncompleteRead(body, response.length)
    return body


class _DeadlineHandler(urllib.request.HTTPHandler):
    """Opens HTTP and HTTPS connections that the deadline can shut down."""

    def __init__(self, deadline: Deadline, tls: ssl.SSLContext | None) -> None:
        super().__init__()
        self._deadline = deadline
        self._tls = tls

    def http_open(self, request: urllib.request.Request) -> Any:
        return self.do_open(partial(self._connect, http.client.HTTPConnection), request)

    def https_open(self, request: urllib.request.Request) -> Any:
        tls = self._tls or ssl.create_default_context()
        return self.do_open(partial(self._connect, http.client.HTTPSConnection, context=tls), request)

    https_request = urllib.request.HTTPHandler.http_request

    def _connect(self, kind: type[http.client.HTTPConnection], host: str, **options: Any) -> Any:
        """Return a connection that opens its socket through the deadline."""
        connection = kind(host, **options)
        connection._create_connection = self._deadline.connect  # type: ignore[attr-defined]
        return connection
