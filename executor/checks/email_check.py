"""`checks.email`: a check that searches an IMAP mailbox for the task's Message-ID.

This check is *observing* rather than fencing: it can see an email, but cannot prevent a second one. It is therefore
called only after `settle_s`, when a message that was in transit should have arrived.
"""

from __future__ import annotations

import imaplib
import re
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from email.message import EmailMessage
from email.parser import BytesHeaderParser
from enum import Enum

from quorate.executor.checks.answer import require_timeout, validate_settle_time
from quorate.executor.checks.deadline import Deadline
from quorate.executor.checks.identity import public_identity, require_scope
from quorate.executor.checks.unknown_answer import unknown
from quorate.executor.errors import HandlerError
from quorate.executor.handlers.context import Context
from quorate.executor.values.task import Answer, CheckResult

SETTLE_S = 120.0  # time for a sent message to reach the mailbox; a busy or greylisting server can take minutes
TIMEOUT_S = 20.0
HITS_MAX = 20  # search results to inspect; a task's attempts send far fewer messages
_DOMAIN = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.-]{0,251}[A-Za-z0-9])?\Z")


class Security(Enum):
    """The encryption of the IMAP connection. `PLAIN` is for a server on the same machine.

    STARTTLS is not supported. It can be stripped, and RFC 8314 recommends implicit TLS instead.
    """

    TLS = "tls"
    PLAIN = "plain"


PORTS = {Security.TLS: 993, Security.PLAIN: 143}


class EmailCheck:
    """An observing check that searches an IMAP mailbox for the task's email by its Message-ID.

    The handler calls `stamp` on the message and makes sure that the mailbox gets a copy, through Bcc or the provider's
    Sent folder. Never delete messages from that mailbox. The check does not work with providers that replace the
    Message-ID.

    Args:
        host: Host name of the IMAP server.
        user: IMAP user name.
        password: The password, or a function that returns it. It never appears in answers or logs.
        domain: A domain that you own, used in the Message-ID.
        mailbox: Name of the mailbox, in IMAP's modified UTF-7. It is opened read-only.
        port: IMAP port. Defaults to 993, or to 143 with `security="plain"`.
        security: `"tls"`, or `"plain"` for a server on the same machine. STARTTLS is not supported.
        settle_s: Seconds to wait for a message that is still in transit before the check is called.
        timeout_s: Time limit for the whole lookup, in seconds.
        scope: Name that separates clusters which share the mailbox: up to 64 letters, digits, dots and underscores.
        tls: TLS context, for example for a private certificate authority. Defaults to the system's trusted
            certificates.

    Raises:
        HandlerError: `security`, `domain`, `mailbox` or `scope` is invalid, or `settle_s` or `timeout_s` is not
            positive.
    """

    is_fencing = False

    def __init__(
        self,
        host: str,
        *,
        user: str,
        password: str | Callable[[], str],
        domain: str,
        mailbox: str = "INBOX",
        port: int | None = None,
        security: str = "tls",
        settle_s: float = SETTLE_S,
        timeout_s: float = TIMEOUT_S,
        scope: str = "",
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._host = host
        self._mailbox = mailbox
        try:
            self._security = Security(security)
        except ValueError:
            choices = ", ".join(each.value for each in Security)
            raise HandlerError(f"{self!r}: unknown security {security!r}; use one of {choices}") from None
        if not _DOMAIN.match(domain):
            raise HandlerError(
                f"{self!r}: {domain!r} is not a valid domain; use a domain that you own, such as 'example.com'"
            )
        if not mailbox.isascii() or not mailbox.isprintable():
            raise HandlerError(
                f"{self!r}: the mailbox name must be printable ASCII; encode other characters in IMAP's modified UTF-7"
            )
        validate_settle_time(repr(self), is_fencing=False, settle_s=settle_s)
        require_timeout(repr(self), timeout_s)
        self.settle_s = settle_s
        self._user = user
        self._password = password
        self._domain = domain
        self._port = PORTS[self._security] if port is None else port
        self._timeout_s = timeout_s
        self._scope = require_scope(scope)
        self._tls = tls

    def __repr__(self) -> str:
        return f"checks.email({self._host!r}, mailbox={self._mailbox!r})"

    def message_id(self, context: Context) -> str:
        """Return the task's Message-ID, which is the same in every attempt.

        Args:
            context: The context of the task.

        Returns:
            An ID such as `<quorate-42@example.com>`.
        """
        return f"<{public_identity(context, self._scope)}@{self._domain}>"

    def stamp(self, message: EmailMessage, context: Context) -> EmailMessage:
        """Set the Message-ID header of a message, replacing any existing one.

        Args:
            message: The message, which is modified in place.
            context: The context of the task.

        Returns:
            The same message.
        """
        del message["Message-ID"]
        message["Message-ID"] = self.message_id(context)
        return message

    def __call__(self, context: Context, /, *args: object, **kwargs: object) -> CheckResult:
        """Search the mailbox for the task's Message-ID.

        Args:
            context: The context of the task.
            *args: Ignored.
            **kwargs: Ignored.

        Returns:
            Done if the message is in the mailbox, not done if it is not, and unknown after a server error or a timeout.
        """
        password = self._password() if callable(self._password) else self._password
        expected_id = self.message_id(context)
        where = f"mailbox {self._mailbox!r} at {self._host}"
        with Deadline(self._timeout_s) as deadline:
            try:
                is_found = self._search(expected_id, password, deadline)
            except (OSError, imaplib.IMAP4.error, ValueError) as error:
                if deadline.is_expired or isinstance(error, TimeoutError):
                    return CheckResult(Answer.UNKNOWN, f"{where} did not answer within {self._timeout_s:g} s")
                return unknown(f"{where} could not be searched", error, [password])
            if deadline.is_expired:
                return CheckResult(Answer.UNKNOWN, f"{where} did not answer within {self._timeout_s:g} s")
        if is_found:
            return CheckResult(Answer.DONE, f"{expected_id} is in {where}")
        return CheckResult(Answer.NOT_DONE, f"{expected_id} is not in {where}")

    def _search(self, expected_id: str, password: str, deadline: Deadline) -> bool:
        tls = (self._tls or ssl.create_default_context()) if self._security is Security.TLS else None
        imap = _DeadlineImap(self._host, self._port, tls, self._timeout_s, deadline)
        try:
            imap.login(self._user, password)
            _ok_data(imap.select(_quoted(self._mailbox), readonly=True))
            found = _ok_data(imap.uid("SEARCH", "HEADER", "Message-ID", _quoted(expected_id)))
            uids = (found[0] or b"").decode().split()
            # The server may match substrings, so compare each result's Message-ID exactly.
            if any(_message_id(imap, uid) == expected_id for uid in uids[:HITS_MAX]):
                return True
            if len(uids) > HITS_MAX:
                raise imaplib.IMAP4.error(
                    f"the search for {expected_id} found {len(uids)} messages, and none of the first {HITS_MAX} has that Message-ID"
                )
            return False
        finally:
            with suppress(OSError, imaplib.IMAP4.error):
                imap.logout()


def _message_id(imap: imaplib.IMAP4, uid: str) -> str:
    """Fetch the Message-ID of the message with this UID, or return an empty string if it has none."""
    for part in _ok_data(imap.uid("FETCH", uid, "(BODY.PEEK[HEADER.FIELDS (MESSAGE-ID)])")):
        if isinstance(part, tuple):
            return str(BytesHeaderParser().parsebytes(part[1])["Message-ID"] or "").strip()
    return ""


def _ok_data(answer: tuple[str, list[bytes | None]]) -> list[bytes | None]:
    """Return the data of an OK response, or raise `IMAP4.error`. imaplib itself raises only for BAD."""
    status, data = answer
    if status != "OK":
        raise imaplib.IMAP4.error(f"the server returned {status}: {data!r}")
    return data


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


class _DeadlineImap(imaplib.IMAP4):
    """An IMAP connection that the deadline can shut down at any point. It uses TLS unless `tls` is None."""

    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None, timeout_s: float, deadline: Deadline) -> None:
        self._tls = tls
        self._deadline = deadline
        super().__init__(host, port, timeout_s)

    def _create_socket(self, timeout: float | None) -> socket.socket:
        connection = self._deadline.connect((self.host, self.port), timeout)
        return connection if self._tls is None else self._tls.wrap_socket(connection, server_hostname=self.host)
