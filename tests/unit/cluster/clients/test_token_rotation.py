"""Token files are read again when they change, by nodes, clients and the web UI."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import grpc
import pytest

from quorate import Client, Refused, SettingsError, Unavailable
from quorate.cluster.client.api_access import api_access
from quorate.cluster.server.guard import Guard
from quorate.cluster.server.handler_access import admit_handlers
from quorate.cluster.server.submit_server import SubmitServer
from quorate.cluster.web.page_access import PageAccess, Refusal, Visitor
from quorate.executor.rpc import Access, read_token
from tests.unit.cluster.clients.test_handler_access import settings
from tests.unit.cluster.clients.test_submit_port import Asking, Node
from tests.waiting import until

OLD, NEW = "old-0123456789abcdef", "new-0123456789abcdef"


@pytest.fixture
def tokens(tmp_path: Path) -> Path:
    (tmp_path / "tokens").write_text(f"submit shop {OLD}\n")
    return tmp_path / "tokens"


@pytest.fixture
def guard(tokens: Path) -> Guard:
    return Guard.of(settings(api_tokens=tokens))


def test_the_api_and_the_web_ui_follow_the_file(tokens: Path, guard: Guard) -> None:
    guard, own = admit_handlers(settings(), guard)
    page = PageAccess(guard.callers, is_local=True)
    tokens.write_text(f"submit shop {NEW}\n")
    assert guard.refusal("Submit", NEW) is guard.refusal("Submit", own.token) is None
    assert guard.refusal("Submit", OLD) is not None
    assert isinstance(page.authenticate(NEW), Visitor)
    assert isinstance(page.authenticate(OLD), Refusal)


@pytest.mark.parametrize("text", [None, "", f"submit shop {NEW}\nsubmit cut"])
def test_an_invalid_file_keeps_the_previous_tokens(
    tokens: Path, guard: Guard, text: str | None, caplog: pytest.LogCaptureFixture
) -> None:
    tokens.unlink()
    if text is not None:
        tokens.write_text(text)
    assert [guard.refusal("Submit", token) is None for token in (OLD, NEW, "")] == [True, False, False]
    assert caplog.text.count("file_not_reloaded") == 1
    assert NEW not in caplog.text


def test_the_worker_role_is_between_submit_and_operate(tokens: Path, guard: Guard) -> None:
    tokens.write_text("".join(f"{role} {role} {role}{OLD}\n" for role in ("submit", "worker", "operate")))
    allowed = {
        role: [call for call in ("Submit", "Work", "ChangeLimit") if guard.refusal(call, role + OLD) is None]
        for role in ("submit", "worker", "operate")
    }
    assert allowed == {"submit": ["Submit"], "worker": ["Submit", "Work"], "operate": ["Submit", "Work", "ChangeLimit"]}


def test_a_revoked_token_loses_its_connection_to_the_submit_port(tokens: Path, guard: Guard) -> None:
    server = SubmitServer(Node().submit, None, "127.0.0.1:0", 0, guard)

    def is_disconnected() -> bool:
        try:
            return asking.submit() is None
        except Unavailable:
            return True

    try:
        with closing(Asking(new_loop=None, access=Access(token=OLD))) as asking:
            asking.connect(server.start())
            tokens.write_text(f"submit shop {NEW}\n")
            until(is_disconnected, "the connection still accepts submits")
    finally:
        server.stop()


@pytest.fixture
def api(guard: Guard) -> Iterator[str]:
    """Return the address of a guarded server that answers `Members` with an empty list."""
    server = grpc.server(ThreadPoolExecutor(1), interceptors=guard.interceptors)
    members = {"Members": grpc.unary_unary_rpc_method_handler(lambda _request, _context: b"")}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("quorate.v1.Quorate", members)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield f"127.0.0.1:{port}"
    server.stop(0).wait()


def test_a_client_follows_its_token_file(api: str, tokens: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = tokens.with_name("own")
    monkeypatch.delenv("QUORATE_TOKEN", raising=False)
    monkeypatch.setenv("QUORATE_TOKEN_FILE", str(own))
    with pytest.raises(SettingsError, match="own cannot be read"):
        Client(api)
    own.write_text(OLD)
    with Client(api) as client:
        assert not client.members()
        tokens.write_text(f"submit shop {NEW}\n")
        with pytest.raises(Refused, match="does not know the token"):
            client.members()
        own.write_text(NEW)
        assert not client.members()
    monkeypatch.setenv("QUORATE_TOKEN", OLD)
    assert api_access(api, "", "", "")[1] == Access(token=OLD)


def test_any_of_the_workers_tokens_is_accepted_and_the_first_is_sent(tokens: Path) -> None:
    tokens.write_text(OLD)
    access, old, new = Access(token_file=tokens), Access(token=OLD).headers(), Access(token=NEW).headers()
    assert (access.headers(), access.lets_in(new)) == (old, False)
    for text in (f"{NEW}\r\n\r\n{OLD}\r\n", "", NEW[:5]):  # the last two are half-written
        tokens.write_text(text)
        assert (access.headers(), access.lets_in(old), access.lets_in(new)) == (new, True, True)
        assert not access.lets_in(())
    tokens.write_text(f"{NEW}\n{NEW}2\n")
    assert not access.lets_in(old)
    assert read_token(tokens) == NEW
