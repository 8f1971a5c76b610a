"""Handlers and their programs do not inherit the credentials that only Quorate needs."""

from __future__ import annotations

import subprocess

import pytest

from quorate.executor import Executor

SECRETS = ("QUORATE_KAFKA_SASL_PASSWORD", "QUORATE_WORKERS_TOKEN", "QUORATE_HTTP_AUTHORIZATION_BILLING")
NEEDED = ("QUORATE_API", "QUORATE_TOKEN", "QUORATE_OWN_TOKEN", "SHOP_PASSWORD")


def variables_of_a_program() -> list[str]:
    return [line.partition("=")[0] for line in subprocess.check_output(["env"], text=True).splitlines()]


def test_a_handler_inherits_only_the_credentials_that_it_may_need(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (*SECRETS, *NEEDED):
        monkeypatch.setenv(name, "0123456789abcdef")
    with Executor(workers=1) as executor:
        inherited = executor.submit(variables_of_a_program).result()
    assert {*SECRETS, *NEEDED}.intersection(inherited) == set(NEEDED)
