"""A client's API addresses and credentials: its token, its certificate and the certificate authority that it trusts."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from quorate.cluster.client.transport import transports
from quorate.cluster.values.configuration.addresses import parse_addresses
from quorate.cluster.values.configuration.local_node_access import LocalNodeAccess
from quorate.cluster.values.errors import SettingsError

if TYPE_CHECKING:
    from quorate.executor.internal_api import Access

INSECURE_VARIABLE = "QUORATE_INSECURE"
TRUE_WORDS = ("1", "true", "t", "yes", "y", "on")  # as for the variable of a node or a worker


def api_access(
    addresses: str, token: str, ca: str | Path, certificate: str | Path
) -> tuple[tuple[str, ...], Access | None]:
    """Return the addresses and credentials from the arguments or the environment. Raises `SettingsError`.

    If neither gives an address and this process is a worker, the client uses the worker's own node, with the
    credentials that the node has put into the environment.
    """
    addresses = addresses or os.environ.get("QUORATE_API", "")
    if not addresses and (own := LocalNodeAccess.read(os.environ)):
        access = _access(token or own.token, ca or own.ca, certificate or own.certificate, own.server_name)
        return parse_addresses(own.api), access
    parsed = parse_addresses(addresses or transports().address)  # only a test's transport has a default address
    token = token or os.environ.get("QUORATE_TOKEN", "").strip()
    access = _access(
        token,
        ca or os.environ.get("QUORATE_CA", ""),
        certificate or os.environ.get("QUORATE_CERTIFICATE", ""),
        token_file="" if token else os.environ.get("QUORATE_TOKEN_FILE", ""),
    )
    if access is not None and access.ca is None and not transports().address:
        _refuse_cleartext(parsed)
    return parsed, access


def _refuse_cleartext(addresses: tuple[str, ...]) -> None:
    """Raise `SettingsError` if a token without TLS would leave this machine, unless the environment allows that."""
    from quorate.executor.internal_api import is_loopback

    remote = [address for address in addresses if not is_loopback(address)]
    if remote and os.environ.get(INSECURE_VARIABLE, "").strip().lower() not in TRUE_WORDS:
        raise SettingsError(
            f"the token would be sent to {remote[0]} unencrypted: set QUORATE_CA to the path of the cluster's ca.crt, or "
            f"set {INSECURE_VARIABLE}=1 if the nodes run with --insecure"
        )


def _access(
    token: str, ca: str | Path, certificate: str | Path, server_name: str = "", token_file: str = ""
) -> Access | None:
    """Return the validated credentials, or None if there are none. Raises `SettingsError`."""
    if not (token or token_file or ca or certificate):
        return None
    from quorate.executor import ExecutorError  # imported late: most clients have no credentials
    from quorate.executor.internal_api import Access

    try:
        access = Access(
            ca=Path(ca) if ca else None,
            certificate=Path(certificate) if certificate else None,
            key=Path(certificate).with_suffix(".key") if certificate else None,
            token=token or None,
            token_file=Path(token_file) if token_file else None,
            server_name=server_name or None,
        )
        access.client()  # called only to validate the credentials
    except ExecutorError as error:
        raise SettingsError(f"cannot use the API credentials: {error}") from None
    return access
