"""The values that a token function may return."""

from typing import Any

import pytest

from quorate.cluster.kafka.access.token_function import PLACEHOLDER, TokenSource

EXPIRY = 9e9
POOL = {"logicalCluster": "lkc-1", "identityPoolId": "pool-1"}


@pytest.mark.parametrize("rest", [(), ("shop",), ("", POOL)])
def test_the_principal_and_the_extensions_reach_the_client(rest: tuple[Any, ...]) -> None:
    assert TokenSource("login:token", lambda: ("abc", EXPIRY * 1000, *rest))() == ("abc", EXPIRY, *rest)


@pytest.mark.parametrize(
    "rest",
    [(POOL,), ("\0",), ("", {"pool": 1}), ("", {"pool_id": "a"}), ("", {"auth": "a"}), ("", {"a": "é"}), ("", {}, 1)],
)
def test_values_that_the_client_library_would_reject_are_reported(rest: tuple[Any, ...]) -> None:
    source = TokenSource("login:token", lambda: ("abc", EXPIRY, *rest))
    assert source()[0] == PLACEHOLDER
    assert "extensions" in source.failure
