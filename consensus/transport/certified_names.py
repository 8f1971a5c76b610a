"""Decides whether a certificate identifies a node, for the node's own check and for the handshake.

`quorate certs` names a node by the URI `quorate:<host:port>`, and a remote worker by `quorate-worker:<name>`. A
certificate with such a URI identifies only the nodes that its URIs name. Other issuers, such as cert-manager, usually
write DNS names only. Their certificates identify every node whose host matches one of those names.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterable

URI_PREFIX = "quorate:"
WORKER_URI_PREFIX = "quorate-worker:"  # differs from the nodes' prefix, so that a worker cannot pose as a node
DNS_PREFIX = "DNS:"


def certified_names(uris: Iterable[str], dns_names: Iterable[str]) -> frozenset[str]:
    """Return the names that count: the Quorate URIs or, if there are none, the DNS names with `DNS_PREFIX`."""
    own = frozenset(uri for uri in uris if uri.lower().startswith((URI_PREFIX, WORKER_URI_PREFIX)))
    return own or frozenset(DNS_PREFIX + name for name in dns_names)


def identifies(certified: Collection[str], node: str) -> bool:
    """Return whether a certificate with these `certified_names` identifies `node`, which is `host:port`."""
    if URI_PREFIX + node in certified:
        return True
    host = _host(node).lower().removesuffix(".")
    if _is_ip_address(host):
        return False
    label, _, parent = host.partition(".")
    accepted = {host, f"*.{parent}"} if label and parent else {host}
    return any(name.startswith(DNS_PREFIX) and name.removeprefix(DNS_PREFIX).lower() in accepted for name in certified)


def remedy(node: str) -> str:
    """Return the advice for a certificate that does not identify `node`."""
    name = f"the URI {URI_PREFIX}{node}" if _is_ip_address(_host(node)) else "its host as a DNS name and no Quorate URI"
    return f"issue a certificate with {name}, or run `quorate certs node {node}`"


def _host(node: str) -> str:
    return node.rpartition(":")[0].strip("[]")


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
