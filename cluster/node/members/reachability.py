"""Checks of whether other nodes can be reached.

`KeyService` is this node's member of the Raft group, which holds the connections to its peers.
"""

from __future__ import annotations

import math
import socket

from quorate.consensus import KeyService

SILENT_S = 1.5  # peers send their status once per second
CONNECT_TIMEOUT_S = 0.3


def responsive_peers(ledger: KeyService) -> set[str]:
    """Return the connected peers, without those whose latest status is overdue."""
    return ledger.linked() - {peer for peer, (age_s, _) in ledger.peer_status().items() if age_s > SILENT_S}


def next_silence_s(ledger: KeyService) -> float:
    """Return the seconds until a peer stops being responsive, unless another status arrives from it."""
    ages_s = (age_s for age_s, _ in ledger.peer_status().values())
    return min((SILENT_S - age_s for age_s in ages_s if age_s <= SILENT_S), default=math.inf)


def is_refused(address: str) -> bool:
    """Return whether the host reports that no process listens at this address. A timeout proves nothing."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host.strip("[]"), int(port)), CONNECT_TIMEOUT_S).close()
    except ConnectionRefusedError:
        return True
    except OSError:
        return False
    return False
