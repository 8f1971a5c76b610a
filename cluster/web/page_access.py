"""Access control for the web UI, based on the API's tokens and roles (pure).

Without tokens, everyone may read, and may also act if the UI is reachable only from this machine. Browsers send cookies
even with requests from other sites, so an action must have the UI's own `Origin`. Against DNS rebinding, a local UI
without tokens also requires a local name in `Host`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http.cookies import CookieError, SimpleCookie
from urllib.parse import urlsplit

from quorate.cluster.values.api_roles import Caller, Role, caller_of

COOKIE = "quorate_token"
SCHEME = "Bearer "
LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")


@dataclass(frozen=True, slots=True, kw_only=True)
class Visitor:
    """An admitted user. `token` is used for API calls on their behalf, and is "" if the nodes need none."""

    name: str
    may_act: bool
    token: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    status: int
    why: str


class PageAccess:
    """Decides who may read and who may act. Header names must be in lower case.

    `callers` is empty if there are no tokens. `is_local` means that only this machine can reach the UI.
    """

    def __init__(self, callers: Sequence[Caller], *, is_local: bool) -> None:
        self._callers, self._is_local = callers, is_local

    @property
    def wants_token(self) -> bool:
        return bool(self._callers)

    def reader(self, headers: Mapping[str, str], address: str) -> Visitor | Refusal:
        """Admit or refuse a read request from the client at `address`."""
        if self._callers:
            return self.known(_shown(headers))
        if self._is_local and _host_name(headers.get("host", "")) not in LOCAL_NAMES:
            return Refusal(status=403, why="the web UI is local to this machine: open it as localhost or 127.0.0.1")
        return Visitor(name=f"web page, {address}", may_act=self._is_local)

    def actor(self, headers: Mapping[str, str], address: str) -> Visitor | Refusal:
        visitor = self.reader(headers, address)
        if isinstance(visitor, Refusal):
            return visitor
        if not visitor.may_act:
            why = (
                f"{visitor.name} has read-only access: changes require a token with the operate role"
                if self._callers
                else "the web UI is read-only when other machines can reach it: start the nodes with --api-tokens to allow changes"
            )
            return Refusal(status=403, why=why)
        origin = headers.get("origin")
        if origin is not None and urlsplit(origin).netloc != headers.get("host", ""):
            why = f"cross-origin request from {origin} refused; a reverse proxy must forward the Host header"
            return Refusal(status=403, why=why)
        return visitor

    def known(self, token: str) -> Visitor | Refusal:
        caller = caller_of(token, self._callers)
        if caller is None:
            why = "invalid token" if token else "authentication required: provide a token"
            return Refusal(status=401, why=why)
        return Visitor(name=caller.name, may_act=caller.role >= Role.OPERATE, token=token)


def _shown(headers: Mapping[str, str]) -> str:
    bearer = headers.get("authorization", "")
    if bearer.startswith(SCHEME):
        return bearer.removeprefix(SCHEME).strip()
    try:
        found = SimpleCookie(headers.get("cookie", "")).get(COOKIE)
    except CookieError:
        return ""
    return "" if found is None else found.value


def _host_name(host: str) -> str:
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""
