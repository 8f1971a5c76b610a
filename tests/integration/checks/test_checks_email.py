"""Tests `checks.email` against a real mail server. It finds a mail by a Message-ID derived from the task's key."""

from __future__ import annotations

import imaplib
import os
import signal
import smtplib
import ssl
import time
from collections.abc import Callable
from itertools import count

import pytest

from quorate.executor import Context, checks
from quorate.executor.checks import Answer, ask
from tests.integration.checks.attempts import Start, task
from tests.integration.checks.mail_server import ADDRESS, PASSWORD, USER, MailServer

pytestmark = pytest.mark.slow
keys = count(100)


@pytest.fixture
def check(mail: MailServer) -> checks.email:
    return make(mail)


def make(mail: MailServer, **options: object) -> checks.email:
    given: dict[str, object] = {
        "port": mail.imap_port,
        "security": "plain",
        "user": USER,
        "password": PASSWORD,
        "domain": "shop.example.com",
    }
    return checks.email("127.0.0.1", **{**given, **options})  # type: ignore[arg-type]


@pytest.fixture
def context() -> Context:
    """Return a context with a new key, because all tests share the mailbox."""
    return task(next(keys))


def eventually_done(check: checks.email, context: Context) -> None:
    """Wait until the check reports done. Delivery takes a moment, which is why `settle_s` exists."""
    end_s = time.monotonic() + 20
    while ask(check, context).answer is not Answer.DONE:
        assert time.monotonic() < end_s, ask(check, context)


def test_check_reports_whether_a_killed_attempt_sent_its_mail(
    mail: MailServer, check: checks.email, attempt: Start, context: Context
) -> None:
    early, sent = context, task(next(keys))
    attempt("email", early, mail.smtp_port, ADDRESS).reach("began").kill()
    attempt("email", sent, mail.smtp_port, ADDRESS).reach("sent").kill()

    eventually_done(check, sent)
    assert ask(check, early).answer is Answer.NOT_DONE


def test_email_check_does_not_fence_a_late_attempt(
    mail: MailServer, check: checks.email, attempt: Start, context: Context
) -> None:
    late = attempt("email", context, mail.smtp_port, ADDRESS)
    assert ask(check, context).answer is Answer.NOT_DONE

    late.finish()

    eventually_done(check, context)
    assert not check.is_fencing
    assert check.settle_s == 120


@pytest.mark.parametrize(("others", "expected"), [(1, Answer.NOT_DONE), (21, Answer.UNKNOWN)])
def test_a_partial_message_id_match_is_not_accepted(
    mail: MailServer, check: checks.email, context: Context, others: int, expected: Answer
) -> None:
    # Given mails that a substring search for the ID also finds, followed by another mail
    after = task(next(keys))
    wanted = check.message_id(context)
    with smtplib.SMTP("127.0.0.1", mail.smtp_port, timeout=10) as smtp:
        for message_id in [f"Re: {wanted} again"] * others + [check.message_id(after)]:
            smtp.sendmail("a@example.com", ADDRESS, f"Message-ID: {message_id}\r\nSubject: x\r\n\r\nhello\r\n")

    eventually_done(check, after)
    assert ask(check, context).answer is expected


def test_check_uses_tls_and_rejects_an_untrusted_certificate(
    mail: MailServer, check: checks.email, attempt: Start, context: Context
) -> None:
    attempt("email", context, mail.smtp_port, ADDRESS).finish()
    eventually_done(check, context)
    trusting = ssl.create_default_context()
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE

    assert ask(make(mail, port=mail.imaps_port, security="tls", tls=trusting), context).answer is Answer.DONE
    answer, why = ask(make(mail, port=mail.imaps_port, security="tls"), context)
    assert answer is Answer.UNKNOWN
    assert "CERTIFICATE_VERIFY_FAILED" in why


@pytest.mark.parametrize(
    "wrong", [{"password": "wr0ng-pass-word"}, {"mailbox": "No Such Box"}, {"user": "nobody"}, {"port": 1}]
)
def test_a_rejected_request_yields_unknown_without_leaking_the_password(
    mail: MailServer, wrong: dict[str, object], context: Context
) -> None:
    check = make(mail, **wrong)

    answer, why = ask(check, context)

    assert answer is Answer.UNKNOWN
    for secret in (PASSWORD, "wr0ng-pass-word"):
        assert secret not in why + repr(check)


def test_a_password_may_come_from_a_function(mail: MailServer, context: Context) -> None:
    asked: list[Callable[[], str]] = []
    check = make(mail, password=lambda: asked.append(str) or PASSWORD)  # type: ignore[func-returns-value]
    assert ask(check, context).answer is Answer.NOT_DONE
    assert len(asked) == 1


def test_a_hanging_server_yields_unknown_after_the_timeout(mail: MailServer, context: Context) -> None:
    check = make(mail, timeout_s=0.5)
    os.kill(mail.pid, signal.SIGSTOP)
    try:
        os.waitpid(mail.pid, os.WUNTRACED)  # the server's threads can still answer until all of them have stopped
        answer, why = ask(check, context)
    finally:
        os.kill(mail.pid, signal.SIGCONT)

    assert answer is Answer.UNKNOWN
    assert why == "mailbox 'INBOX' at 127.0.0.1 did not answer within 0.5 s"
    assert ask(make(mail), context).answer is Answer.NOT_DONE


def test_check_does_not_mark_mail_as_read(
    mail: MailServer, check: checks.email, attempt: Start, context: Context
) -> None:
    attempt("email", context, mail.smtp_port, ADDRESS).finish()
    eventually_done(check, context)

    with imaplib.IMAP4("127.0.0.1", mail.imap_port) as imap:
        imap.login(USER, PASSWORD)
        imap.select(readonly=True)
        _, unseen = imap.search(None, "UNSEEN", "HEADER", "Message-ID", f'"{check.message_id(context)}"')
    assert unseen[0] != b""


def test_a_server_that_is_down_is_unknown(mail: MailServer, check: checks.email, context: Context) -> None:
    mail.stop()
    try:
        assert ask(check, context).answer is Answer.UNKNOWN
    finally:
        mail.start()
