"""Parses API addresses and the `--bind` setting."""

from __future__ import annotations

from quorate.cluster.values.errors import SettingsError


def parse_addresses(text: str) -> tuple[str, ...]:
    """Split comma-separated `host:port` addresses. Raises `SettingsError` if there are none or one is invalid."""
    addresses = tuple(part.strip() for part in text.split(",") if part.strip())
    if not addresses:
        raise SettingsError("no API address given: pass host:port[,host:port], or set QUORATE_API")
    for address in addresses:
        host, _, port = address.rpartition(":")
        if not host or "/" in host or not _is_port(port):
            raise SettingsError(f"{address!r} is not a valid API address: expected host:port, such as 10.0.0.1:7001")
    return addresses


def bound_address(bind: str, address: str) -> str:
    """Return the local address to bind for the advertised `address`. Raises `SettingsError`.

    `bind` has comma-separated entries: "HOST" for all ports, or "PORT=HOST:PORT" for one port.
    """
    advertised_host, _, advertised_port = address.rpartition(":")
    host = advertised_host
    for part in filter(None, (each.strip() for each in bind.split(","))):
        port, equals_sign, local = part.partition("=")
        if not equals_sign:
            host = f"[{part}]" if ":" in part and not part.startswith("[") else part  # IPv6 needs brackets
            continue
        local_host, _, local_port = local.rpartition(":")
        if not (port.isdecimal() and local_host and _is_port(local_port)):
            raise SettingsError(f"--bind has {part!r}: expected HOST, or PORT=HOST:PORT as in 7001=0.0.0.0:17001")
        if port == advertised_port:
            return local
    return f"{host}:{advertised_port}"


def _is_port(text: str) -> bool:
    return text.isdecimal() and len(text) <= 5 and 0 < int(text) < 65536
