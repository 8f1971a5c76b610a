"""A Raft group that issues unique keys, grants claims on them and records which were executed.

- The *ledger* is the state that Raft replicates. It consists of *tables*, and applications can add their own.
- A *key* is an integer that identifies a piece of work, such as a task. A *unique value* is an idempotency key, which
  the ledger can bind to a key.
- A *session* is the period in which a node may hold claims. It stays open while the node renews its *lease*.
- A *claim* gives one session the exclusive right to run a key. A *mark* records that the key is *executed*: finished,
  with any outcome. A key is *in doubt* if an operator must decide whether its run took effect.
- A *barrier* is a command that changes nothing. Once it returns, the local replica has every earlier change.

Start with `KeyService`. The package is independent of tasks and Kafka. Names are imported lazily, so using a ledger
table loads neither the Raft library nor `cryptography`, and does not require Linux.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from quorate.consensus.errors import (
    CertificateError,
    ConsensusError,
    DataDirectoryError,
    InvalidArgument,
    NoQuorum,
    OutcomeUnknown,
    PortInUse,
    Refused,
)

if TYPE_CHECKING:
    from quorate.consensus.key_service import KeyService
    from quorate.consensus.ledger.claim import TAKEN, Claim, ClaimKind, ClaimState, Decision, Doubt
    from quorate.consensus.ledger.commands import FIRST_FOREIGN_OPCODE, CommandRefused
    from quorate.consensus.ledger.executed import Outcome
    from quorate.consensus.ledger.key_set import KeySet
    from quorate.consensus.ledger.marks import CancelKind, DoubleEffect
    from quorate.consensus.ledger.shares import Share
    from quorate.consensus.ledger.single_ledger import SingleLedger
    from quorate.consensus.ledger.table import Context, Table
    from quorate.consensus.operations import (
        BindAnswer,
        CancelAnswer,
        ClaimAnswer,
        ExecuteAnswer,
        ShareRow,
        UnbindAnswer,
    )
    from quorate.consensus.storage.journal import SyncMode
    from quorate.consensus.stored_ledger import StoredLedger
    from quorate.consensus.transport.authority import (
        MadeCertificate,
        make_authority,
        make_node_certificate,
        make_worker_certificate,
    )
    from quorate.consensus.transport.certificates import TlsFiles, certificate_end
    from quorate.consensus.views import LedgerStatistics, PeerConnection, SessionView

__all__ = [
    "FIRST_FOREIGN_OPCODE",
    "TAKEN",
    "BindAnswer",
    "CancelAnswer",
    "CancelKind",
    "CertificateError",
    "Claim",
    "ClaimAnswer",
    "ClaimKind",
    "ClaimState",
    "CommandRefused",
    "ConsensusError",
    "Context",
    "DataDirectoryError",
    "Decision",
    "DoubleEffect",
    "Doubt",
    "ExecuteAnswer",
    "InvalidArgument",
    "KeyService",
    "KeySet",
    "LedgerStatistics",
    "MadeCertificate",
    "NoQuorum",
    "Outcome",
    "OutcomeUnknown",
    "PeerConnection",
    "PortInUse",
    "Refused",
    "SessionView",
    "Share",
    "ShareRow",
    "SingleLedger",
    "StoredLedger",
    "SyncMode",
    "Table",
    "TlsFiles",
    "UnbindAnswer",
    "certificate_end",
    "make_authority",
    "make_node_certificate",
    "make_worker_certificate",
]

_LAZY_MODULES = {
    "BindAnswer": "quorate.consensus.operations",
    "CancelAnswer": "quorate.consensus.operations",
    "CancelKind": "quorate.consensus.ledger.marks",
    "Claim": "quorate.consensus.ledger.claim",
    "ClaimAnswer": "quorate.consensus.operations",
    "ClaimKind": "quorate.consensus.ledger.claim",
    "ClaimState": "quorate.consensus.ledger.claim",
    "CommandRefused": "quorate.consensus.ledger.commands",
    "Context": "quorate.consensus.ledger.table",
    "Decision": "quorate.consensus.ledger.claim",
    "DoubleEffect": "quorate.consensus.ledger.marks",
    "Doubt": "quorate.consensus.ledger.claim",
    "ExecuteAnswer": "quorate.consensus.operations",
    "FIRST_FOREIGN_OPCODE": "quorate.consensus.ledger.commands",
    "KeyService": "quorate.consensus.key_service",
    "KeySet": "quorate.consensus.ledger.key_set",
    "LedgerStatistics": "quorate.consensus.views",
    "MadeCertificate": "quorate.consensus.transport.authority",
    "Outcome": "quorate.consensus.ledger.executed",
    "PeerConnection": "quorate.consensus.views",
    "SessionView": "quorate.consensus.views",
    "Share": "quorate.consensus.ledger.shares",
    "ShareRow": "quorate.consensus.operations",
    "SingleLedger": "quorate.consensus.ledger.single_ledger",
    "StoredLedger": "quorate.consensus.stored_ledger",
    "SyncMode": "quorate.consensus.storage.journal",
    "TAKEN": "quorate.consensus.ledger.claim",
    "Table": "quorate.consensus.ledger.table",
    "TlsFiles": "quorate.consensus.transport.certificates",
    "UnbindAnswer": "quorate.consensus.operations",
    "certificate_end": "quorate.consensus.transport.certificates",
    "make_authority": "quorate.consensus.transport.authority",
    "make_node_certificate": "quorate.consensus.transport.authority",
    "make_worker_certificate": "quorate.consensus.transport.authority",
}


def __getattr__(name: str) -> Any:
    """Import a public name on first use (PEP 562)."""
    if name not in _LAZY_MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = globals()[name] = getattr(import_module(_LAZY_MODULES[name]), name)
    return value


if __name__ == "consensus":  # imported from a checkout under its old top-level name: redirect to this package
    from quorate.old_names import stand_in

    stand_in(__name__)
