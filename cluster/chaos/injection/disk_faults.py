"""Defines the faults of a node's ledger disk: failing, read-only, wiped, corrupted, full and slow.

A chaos run calls `begin` to inject a fault into the nodes in `names`, and `end` to undo it. `sandbox` is the run's
temporary cluster.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from quorate.cluster.chaos.injection.faults import DOWN_S, INSTANT, Fault, TargetUnavailable
from quorate.cluster.chaos.injection.plan import Maintenance
from quorate.cluster.chaos.sandbox import Sandbox

# For faults that destroy copies of the ledger. If a member were removed meanwhile, the remaining intact copies might no
# longer be a quorum.
NO_MAINTENANCE = ()


@dataclass(frozen=True, kw_only=True)
class RefuseWrites(Fault):
    """Makes ledger writes fail with `write_errno`, or flushes with `flush_errno`.

    After a failed flush, the data may or may not be stored. The node must exit, and is restarted on a working disk.
    """

    write_errno: int = 0
    flush_errno: int = 0
    lasts_s: tuple[float, float] = DOWN_S
    recovery_s: float = 3.0

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.machines.set_disk(name, write_errno=self.write_errno, flush_errno=self.flush_errno)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        try:
            sandbox.await_exits(names)
        finally:
            for name in names:
                sandbox.machines.set_disk(name)  # the defaults are a healthy disk
            sandbox.start(names)


@dataclass(frozen=True, kw_only=True)
class WipeDisk(Fault):
    """Kills a node and restarts it without its ledger.

    The fault ends when the node has copied the ledger from the others, because losing a second copy before then could
    destroy the ledger.
    """

    lasts_s: tuple[float, float] = DOWN_S
    recovery_s: float = 5.0
    allowed_maintenance: tuple[Maintenance, ...] = NO_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        _require_minority(sandbox, names)
        sandbox.kill(names)
        for name in names:
            sandbox.remove_ledger(name)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.start(names)
        sandbox.await_ledgers(names)


@dataclass(frozen=True, kw_only=True)
class CorruptDisk(Fault):
    """Kills a node and flips one bit of its journal.

    A node that reports the damage is restarted without its ledger.
    """

    lasts_s: tuple[float, float] = INSTANT
    recovery_s: float = 5.0
    allowed_maintenance: tuple[Maintenance, ...] = NO_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        _require_minority(sandbox, names)
        sandbox.kill(names)
        for name in names:
            sandbox.flip_bit(name)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.start_damaged(name)


@dataclass(frozen=True, kw_only=True)
class DegradeDisk(Fault):
    """Makes a node's ledger disk temporarily full or slow. The node must recover without a restart."""

    is_full: bool = False
    flush_s: float = 0.0
    recovery_s: float = 1.0

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.machines.set_disk(name, is_full=self.is_full, flush_s=self.flush_s)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.machines.set_disk(name)


def _require_minority(sandbox: Sandbox, names: Sequence[str]) -> None:
    """Skip the fault, by raising `TargetUnavailable`, unless `names` are fewer than half of the nodes."""
    if 2 * len(names) >= len(sandbox.names):
        raise TargetUnavailable(
            "this fault would destroy the ledger; only a minority of the nodes may lose their disks"
        )
