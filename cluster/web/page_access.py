"""Access control for the web UI and the HTTP API, based on the API's tokens and roles.

If tokens are configured, every request needs one, and the token's role determines what the request may do.

Without tokens, anyone whom `web_server.py` lets through may read. Changes are allowed only if the server listens on a
loopback address and the request did not come through a proxy.

Another website can make the user's browser send requests to this server, so there are two more checks:

- Cross-site request forgery: a change is refused if its `Origin` header names another site.
- DNS rebinding: a loopback server without tokens refuses any request whose `Host` header is not one of its own names.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

from starlette.requests import cookie_parser

from quorate.cluster.values.configuration.api_roles import Caller, Role, caller_of

COOKIE = "quorate_token"
BEARER_SCHEME = "bearer"
LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")
PROXY_HEADERS = ("forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip")


@dataclass(frozen=True, slots=True, kw_only=True)
class Visitor:
    """An admitted user. `token` is used for API calls on their behalf, and is "" if the nodes need none."""

    name: str
    role: Role
    token: str = ""

    @property
    def may_act(self) -> bool:
        """Whether the web UI offers its actions to this visitor."""
        return self.role >= Role.OPERATE


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """A refused request: the HTTP status and the message."""

    status: int
    why: str


class PageAccess:
    """Decides who may read and who may make changes. Header names must be in lower case.

    Args:
        callers: The configured tokens, each with a name and a role. It is empty if the nodes need no tokens.
        is_local: Whether the server listens on a loopback address.
        proxy_host: The host name under which a reverse proxy exposes the server, or "".
    """

    def __init__(self, callers: Collection[Caller], *, is_local: bool, proxy_host: str = "") -> None:
        self._callers = callers
        self._is_local = is_local
        self._proxy_host = proxy_host
        self._host_names = {*LOCAL_NAMES, _host_name(proxy_host)} - {""}

    def admit(
        self, headers: Mapping[str, str], address: str, needed: Role = Role.READ, http_version: str = "1.1"
    ) -> Visitor | Refusal:
        """Admit or refuse a request that needs the role `needed`, from the client at `address`."""
        visitor = (
            self.authenticate(self._token(headers))
            if self._callers
            else self._anonymous(headers, address, http_version)
        )
        if isinstance(visitor, Refusal) or needed <= Role.READ:
            return visitor
        if visitor.role < needed:
            why = (
                f"permission denied: {visitor.name} has the role {visitor.role.name.lower()}, but this request "
                f"requires {needed.name.lower()}"
                if self._callers
                else "this port is read-only when other machines can reach it, directly or through a proxy: start the "
                "nodes with --api-tokens to allow changes"
            )
            return Refusal(status=403, why=why)
        origin = headers.get("origin")
        if origin is not None and origin.partition("://")[2] != headers.get("host"):
            why = f"cross-origin request from {origin[:100]} refused; a reverse proxy must forward the Host header"
            return Refusal(status=403, why=why)
        return visitor

    def authenticate(self, token: str) -> Visitor | Refusal:
        """Return the visitor who has this token, or the refusal."""
        caller = caller_of(token, self._callers)
        if caller is None:
            why = "invalid token" if token else "authentication required: provide a token"
            return Refusal(status=401, why=why)
        return Visitor(name=caller.name, role=caller.role, token=token)

    def _token(self, headers: Mapping[str, str]) -> str:
        """Return the bearer token, or the cookie's if the bearer token is unknown, such as that of an SSO proxy."""
        scheme, _, token = headers.get("authorization", "").partition(" ")
        bearer = token.strip() if scheme.lower() == BEARER_SCHEME else ""
        return bearer if caller_of(bearer, self._callers) is not None else _cookie_token(headers) or bearer

    def _anonymous(self, headers: Mapping[str, str], address: str, http_version: str) -> Visitor | Refusal:
        """Decide about a request when no tokens are configured."""
        # Refuse an unknown host name even with proxy headers, because a DNS rebinding attack can send those too.
        if self._is_local and _host_name(headers.get("host", "")) not in self._host_names:
            why = (
                "this port is local to its machine: open it as localhost or 127.0.0.1, or, behind a reverse proxy, "
                "start the node with --api-tokens or --web-proxy-host"
            )
            return Refusal(status=403, why=why)
        # By default, nginx adds none of the proxy headers, but it can be recognized by its use of HTTP/1.0.
        is_proxied = bool(self._proxy_host) or http_version == "1.0" or any(name in headers for name in PROXY_HEADERS)
        role = Role.OPERATE if self._is_local and not is_proxied else Role.READ
        return Visitor(name=f"web page, {address}", role=role)


def is_https(scheme: str, headers: Mapping[str, str]) -> bool:
    """Return whether the browser uses HTTPS, which may end at a proxy."""
    return "https" in (scheme, headers.get("origin", "").partition(":")[0], headers.get("x-forwarded-proto"))


def _cookie_token(headers: Mapping[str, str]) -> str:
    """Return the token in the login cookie, or ""."""
    # If several cookies have this name, use the one with the longest path. Browsers send that one first, but the parser
    # keeps the last, so the order is reversed.
    cookies = reversed(headers.get("cookie", "").split(";"))
    return cookie_parser(";".join(cookies)).get(COOKIE, "")


def _host_name(host: str) -> str:
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""
