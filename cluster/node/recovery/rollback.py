"""Protects a starting node from a *rollback*: data directories that were put back from a file or volume backup.

Such a ledger has the right identity, but has forgotten reservations, claims and outcomes. It is refused if Kafka has a
report of later progress. The reports lag by about a second, so a ledger that passes may still have forgotten keys. It
therefore skips to the key ceiling, unless a running voter shows that the cluster has done so since it last stopped.
"""

from __future__ import annotations

import shlex

from quorate.cluster.node.recovery.key_ceiling import skip_keys_below
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.formats.ledger_progress import LedgerProgress
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import ConsensusError, KeyService, SyncMode

FLUSH_TIMEOUT_S = 0.5


class OutdatedLedger(SettingsError):
    """The ledger is older than the data in Kafka."""


def progress_of(ledger: KeyService) -> LedgerProgress:
    """Return the progress of the local replica."""
    statistics = ledger.statistics()
    return LedgerProgress(statistics.last_applied, statistics.high_water, statistics.executed_count)


def durable_progress(ledger: KeyService, settings: NodeSettings) -> LedgerProgress:
    """Return progress that survives a power failure, which must not look like a rollback."""
    progress = progress_of(ledger)
    if SyncMode(settings.sync) is SyncMode.ALWAYS or (ledger.leader() == settings.listen and _flush(ledger)):
        return progress
    return LedgerProgress(high_water=progress.high_water)  # reservations are flushed in every mode


def resume(ledger: KeyService, reported: LedgerProgress, ceiling: int, *, has_running_voter: bool) -> None:
    """Make the ledger fit to issue keys. Raises `OutdatedLedger`, `ConsensusError` and `TimeoutError`.

    The replica must have caught up with the leader after `reported` was read from Kafka.
    """
    if lag := progress_of(ledger).lag_behind(reported):
        raise OutdatedLedger(lag)
    if not has_running_voter:
        skip_keys_below(ledger, ceiling)


def outdated_ledger(settings: NodeSettings, evidence: str) -> OutdatedLedger:
    """Return the error with which a node refuses its ledger."""
    options = shlex.join(["--data-dir", str(settings.data_dir), "--listen", settings.listen])
    return OutdatedLedger(
        f"the ledger is older than the topics {settings.prefix}.* ({evidence}). If a quorum of the voters has current "
        "data directories, restart this node with an empty one. Otherwise stop all nodes, and restore the newest "
        f"ledger as docs/operate/backups.md describes; for this node's, run `quorate ledger restore {options}`"
    )


def _flush(ledger: KeyService) -> bool:
    try:
        ledger.flush(timeout_s=FLUSH_TIMEOUT_S)
    except (ConsensusError, TimeoutError):
        return False
    return True
