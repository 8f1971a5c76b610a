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

from typing import TYPE_CHECKING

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
from quorate.lazy_names import lazy_names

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
    from quorate.consensus.stored_ledger import LedgerSource, StoredLedger, is_ledger_file
    from quorate.consensus.transport.authority import (
        MadeCertificate,
        make_authority,
        make_node_certificate,
        make_worker_certificate,
    )
    from quorate.consensus.transport.certificates import certificate_end
    from quorate.consensus.transport.tls_files import TlsFiles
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
    "LedgerSource",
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
    "is_ledger_file",
    "make_authority",
    "make_node_certificate",
    "make_worker_certificate",
]

_LAZY_NAMES = {
    "key_service": ("KeyService",),
    "ledger.claim": ("Claim", "ClaimKind", "ClaimState", "Decision", "Doubt", "TAKEN"),
    "ledger.commands": ("CommandRefused", "FIRST_FOREIGN_OPCODE"),
    "ledger.executed": ("Outcome",),
    "ledger.key_set": ("KeySet",),
    "ledger.marks": ("CancelKind", "DoubleEffect"),
    "ledger.shares": ("Share",),
    "ledger.single_ledger": ("SingleLedger",),
    "ledger.table": ("Context", "Table"),
    "operations": ("BindAnswer", "CancelAnswer", "ClaimAnswer", "ExecuteAnswer", "ShareRow", "UnbindAnswer"),
    "storage.journal": ("SyncMode",),
    "stored_ledger": ("LedgerSource", "StoredLedger", "is_ledger_file"),
    "transport.authority": ("MadeCertificate", "make_authority", "make_node_certificate", "make_worker_certificate"),
    "transport.certificates": ("certificate_end",),
    "transport.tls_files": ("TlsFiles",),
    "views": ("LedgerStatistics", "PeerConnection", "SessionView"),
}
__getattr__ = lazy_names(globals(), _LAZY_NAMES)

if __name__ != "quorate.consensus":  # in a checkout, Python also finds this folder by its bare name
    raise ImportError("the package `consensus` is `quorate.consensus`: import it under that name")
