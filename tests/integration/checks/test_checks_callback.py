"""Tests `checks.callback` against an SMS service that has no idempotency keys."""

from __future__ import annotations

import json
import urllib.request

import pytest

from quorate.executor import Context, checks
from quorate.executor.checks import Answer, ask
from tests.integration.checks.attempts import Service, Start, task


def check_of(service: Service) -> checks.callback:
    def was_sent(context: Context) -> bool:
        url = f"{service.url}/messages?reference=shop-{context.key}"
        with urllib.request.urlopen(url, timeout=5) as answer:
            return bool(json.load(answer))

    return checks.callback(was_sent, settle_s=5)


@pytest.mark.parametrize(("point", "expected"), [("began", Answer.NOT_DONE), ("sent", Answer.DONE)])
def test_check_reports_whether_a_killed_attempt_sent_its_message(
    service: Service, attempt: Start, point: str, expected: Answer
) -> None:
    attempt("sms", task(7), service.url).reach(point).kill()

    assert ask(check_of(service), task(7)).answer is expected


def test_callback_check_does_not_fence_a_late_attempt(service: Service, attempt: Start) -> None:
    check = check_of(service)
    late = attempt("sms", task(7), service.url)
    assert ask(check, task(7)).answer is Answer.NOT_DONE

    late.finish()

    assert ask(check, task(7)).answer is Answer.DONE  # waiting for settle_s would have revealed the effect
    assert (check.is_fencing, check.settle_s) == (False, 5)


def test_a_provider_that_is_down_is_unknown(service: Service, attempt: Start) -> None:
    attempt("sms", task(7), service.url).reach("sent")
    service.kill()

    assert ask(check_of(service), task(7)).answer is Answer.UNKNOWN
