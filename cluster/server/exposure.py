"""The rule for ports that other machines can reach: they need TLS and credentials, unless `--insecure` is given."""

from __future__ import annotations

import logging

from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.settings import NodeSettings
from quorate.executor.internal_api import is_loopback

_log = logging.getLogger(__name__)


def require_protection(settings: NodeSettings) -> None:
    """Raise `SettingsError` if the node would communicate with other machines without TLS or `--insecure`."""
    if settings.tls_dir is not None:
        if settings.insecure:
            _log.warning("api_is_open api=%s: --insecure turns off TLS on the API, submit and web ports", settings.api)
        return
    exposed = [f"{option} {address}" for option, address in _addresses(settings) if not is_loopback(address)]
    if exposed and not settings.insecure:
        raise SettingsError(
            f"{exposed[0]} is not a loopback address, so it needs TLS and credentials: run `quorate certs ca --dir "
            f"certs`, `quorate certs node {settings.listen} --dir certs` and "
            '`echo "operate admin $(openssl rand -hex 32)" > tokens`, and add --tls-dir certs --api-tokens tokens; '
            "or give --insecure if you trust every host on the network"
        )
    if exposed:
        _log.warning("api_is_open api=%s: --insecure turns off TLS for %s", settings.api, ", ".join(exposed))


def _addresses(settings: NodeSettings) -> list[tuple[str, str]]:
    """Return each address on which the node listens or which it has for Raft, with the option that sets it."""
    found = [("--listen", settings.listen), *(("--peers", peer) for peer in settings.peers)]
    for option, address in ("--listen", settings.listen), ("--api", settings.api):
        found.append((option, settings.bound(address)))
    if settings.submits_at is not None:
        found.append(("--submit-port", settings.submits_at[0]))
    if settings.workers_listen is not None:
        found.append(("--workers-listen", settings.bound(settings.workers_listen)))
    if settings.probes:
        found.append(("--probes", settings.probes))
    return list(dict.fromkeys(found))
