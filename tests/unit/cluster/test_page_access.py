"""Who may see a node's page, and who may act on it."""

from __future__ import annotations

import pytest

from quorate.cluster.values.api_roles import Caller, Role
from quorate.cluster.web.page_access import PageAccess, Refusal, Visitor

pytestmark = pytest.mark.unit

READER, ADMIN = "r" * 16, 'a;"b' * 8
GUARDED = PageAccess([Caller("wall", Role.READ, READER), Caller("ann", Role.OPERATE, ADMIN)], is_local=True)
HERE = "127.0.0.1"


def status(judged: Visitor | Refusal) -> int:
    return judged.status if isinstance(judged, Refusal) else 200


def test_with_tokens_nobody_sees_anything_without_one() -> None:
    assert status(GUARDED.reader({"host": "n1:7010"}, HERE)) == 401
    assert status(GUARDED.reader({"authorization": "Bearer wrong"}, HERE)) == 401
    assert status(GUARDED.reader({"cookie": f"quorate_token={READER}x"}, HERE)) == 401


def test_a_token_counts_from_a_cookie_or_as_bearer() -> None:
    wall = Visitor(name="wall", may_act=False, token=READER)
    assert GUARDED.reader({"authorization": f"Bearer {READER}"}, HERE) == wall
    assert GUARDED.reader({"cookie": f"other=1; quorate_token={READER}"}, HERE) == wall


def test_who_may_read_may_not_act() -> None:
    refused = GUARDED.actor({"authorization": f"Bearer {READER}"}, HERE)
    assert isinstance(refused, Refusal)
    assert "wall has read-only access" in refused.why
    assert status(GUARDED.actor({"authorization": f"Bearer {ADMIN}"}, HERE)) == 200


@pytest.mark.parametrize(
    ("origin", "expected"),
    [("http://n1:7010", 200), ("http://n1:7011", 403), ("https://evil.example", 403), ("null", 403)],
)
def test_a_strangers_page_cannot_act(origin: str, expected: int) -> None:
    headers = {"host": "n1:7010", "origin": origin, "authorization": f"Bearer {ADMIN}"}
    assert status(GUARDED.actor(headers, HERE)) == expected


def test_without_tokens_everybody_on_this_machine_may_act_and_others_may_read() -> None:
    local, open_to_all = PageAccess((), is_local=True), PageAccess((), is_local=False)
    assert status(local.actor({"host": "localhost:7010", "origin": "http://localhost:7010"}, HERE)) == 200
    assert status(open_to_all.reader({"host": "n1:7010"}, "10.0.0.9")) == 200
    refused = open_to_all.actor({"host": "n1:7010"}, "10.0.0.9")
    assert isinstance(refused, Refusal)
    assert "--api-tokens" in refused.why


def test_a_name_that_was_pointed_at_this_machine_opens_nothing() -> None:
    local = PageAccess((), is_local=True)
    assert status(local.reader({"host": "evil.example:7010"}, HERE)) == 403
    assert status(local.reader({"host": "[::1]:7010"}, HERE)) == 200
    assert status(local.reader({"host": "["}, HERE)) == 403
