"""Gives a node's handlers access to its API, so that they can create a `Client` without arguments.

Handlers (task functions) run as the node's user and can read its TLS keys and its token file, so this grants nothing
that they could not take. If the API requires tokens (`guard.callers`), the handlers get a random token with the role
`submit`. That token works on this node only and is never stored.

The node's TLS certificate is issued for `settings.listen`, its Raft address. `settings.api` is the API address that the
node advertises, which may differ from the address that it binds.
"""

from __future__ import annotations

import secrets
from dataclasses import replace

from quorate.cluster.server.guard import Guard
from quorate.cluster.values.configuration.api_roles import Caller, Role
from quorate.cluster.values.configuration.local_node_access import LocalNodeAccess
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import TlsFiles

CALLER = "handlers"
LOOPBACK_OF = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}


def admit_handlers(settings: NodeSettings, guard: Guard) -> tuple[Guard, LocalNodeAccess]:
    """Return a guard that also admits this node's handlers, and the address and credentials that they need."""
    access = LocalNodeAccess(api=_address(settings))
    if guard.callers:
        access = replace(access, token=secrets.token_hex(32))
        guard = replace(guard, callers=(*guard.callers, Caller(CALLER, Role.SUBMIT, access.token)))
    if settings.api_tls and settings.tls_dir is not None:
        # The paths are absolute, because a handler may change the working directory.
        files = TlsFiles.of_node(settings.tls_dir.absolute(), settings.listen)
        # Handlers authenticate with the token if there is one, and otherwise with the node's certificate.
        access = replace(access, ca=str(files.ca), certificate="" if access.token else str(files.certificate))
    return guard, access


def _address(settings: NodeSettings) -> str:
    """Return the bound address, or with TLS the advertised one, because the certificate must match its host."""
    host, _, port = (settings.api if settings.api_tls else settings.bound(settings.api)).rpartition(":")
    # A client cannot connect to a wildcard address. With TLS, use the host that the certificate names.
    if host in LOOPBACK_OF:
        host = settings.listen.rpartition(":")[0] if settings.api_tls else LOOPBACK_OF[host]
    return f"{host}:{port}"
