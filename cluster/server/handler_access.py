"""Gives a node's handlers access to its API, so that they can create a `Client` without arguments.

Handlers (task functions) run as the node's user and can read its TLS keys and its token file, so this grants nothing
that they could not take. If the API requires tokens (`guard.callers`), the handlers get a random token with the role
`submit`. That token works on this node only and is never stored.

The node's TLS certificate is issued for `settings.listen`, its Raft address. `settings.api` is the API address that the
node advertises. Handlers connect to the address that it binds instead, so that they do not depend on DNS.
"""

from __future__ import annotations

import secrets
from dataclasses import replace

from quorate.cluster.server.guard import Guard
from quorate.cluster.values.configuration.api_roles import Caller, Role
from quorate.cluster.values.configuration.local_node_access import LocalNodeAccess
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import TlsFiles
from quorate.executor.internal_api import is_loopback

CALLER = "handlers"
LOOPBACK_OF = {"0.0.0.0": "127.0.0.1", "[::]": "127.0.0.1"}  # `[::]` accepts IPv4 too, and a pod may lack ::1


def admit_handlers(settings: NodeSettings, guard: Guard) -> tuple[Guard, LocalNodeAccess]:
    """Return a guard that also admits this node's handlers, and the address and credentials that they need."""
    access = LocalNodeAccess(api=_address(settings), advertised=settings.api)
    if guard.callers:
        access = replace(access, token=secrets.token_hex(32))
        guard = guard.admitting(Caller(CALLER, Role.SUBMIT, access.token))
    if settings.api_tls_dir is not None:
        # The paths are absolute, because a handler may change the working directory.
        files = TlsFiles.of_node(settings.api_tls_dir.absolute(), settings.listen)
        # Handlers authenticate with the token if there is one, and otherwise with the node's certificate.
        certificate = "" if access.token else str(files.certificate)
        access = replace(access, ca=str(files.ca), certificate=certificate, server_name=_certified_name(settings))
    return guard, access


def _address(settings: NodeSettings) -> str:
    """Return the bound address, with loopback in place of a wildcard."""
    host, _, port = settings.bound(settings.api).rpartition(":")
    return f"{LOOPBACK_OF.get(host, host)}:{port}"


def _certified_name(settings: NodeSettings) -> str:
    """Return the name by which other clients verify this node, or its Raft host if the API has no public name."""
    host = settings.api.rpartition(":")[0]
    has_no_name = host in LOOPBACK_OF or is_loopback(settings.api)
    return (settings.listen.rpartition(":")[0] if has_no_name else host).strip("[]")
