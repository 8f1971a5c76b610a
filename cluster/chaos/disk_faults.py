"""Faults of what the ledger of a node is written to: it fails, turns read-only, is lost, rots, is full or slow (shell)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from quorate.cluster.chaos.faults import AT_ONCE, DOWN_S, NO_RESTARTS, PAUSED_S, NothingToStrike
from quorate.cluster.chaos.plan import Maintenance, Target
from quorate.cluster.chaos.site import Site

ALL_VOTES_NEEDED = ()  # of a group with one member less, a lost ledger may be no minority


@dataclass(frozen=True, slots=True, kw_only=True)
class FailDisk:
    """A limit on the size of its files lets the kernel refuse what the node writes into its ledger. It ends by itself then, and
    starts again on a disk that works."""

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = DOWN_S
    heals_s: float = 3.0
    admits: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.fail_disk(name)

    def end(self, site: Site, names: Sequence[str]) -> None:
        try:
            site.await_ends(names)
        finally:
            site.start(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class RefuseWrites:
    """Writes of the ledger end with `write_errno`, or only its flushes with `flush_errno`: then what was written may be there or not. The
    node ends by itself, and starts again on a disk that works."""

    name: str
    write_errno: int = 0
    flush_errno: int = 0
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = DOWN_S
    heals_s: float = 3.0
    admits: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.machines.set_disk(name, write_errno=self.write_errno, flush_errno=self.flush_errno)

    def end(self, site: Site, names: Sequence[str]) -> None:
        try:
            site.await_ends(names)
        finally:
            for name in names:
                site.machines.set_disk(name)
            site.start(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class WipeDisk:
    """A node dies with its disk, and starts again with an empty one. The fault ends when it has everything from the others: a second loss
    before that may be one too many, which no group survives."""

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = DOWN_S
    heals_s: float = 5.0
    admits: tuple[Maintenance, ...] = ALL_VOTES_NEEDED

    def begin(self, site: Site, names: Sequence[str]) -> None:
        _require_minority(site, names)
        site.kill(names)
        for name in names:
            site.remove_ledger(name)

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.start(names)
        site.await_ledgers(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class RotDisk:
    """A bit of a node's ledger is another when it starts again. It says so and gets a new one from the others."""

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = AT_ONCE
    heals_s: float = 5.0
    admits: tuple[Maintenance, ...] = ALL_VOTES_NEEDED

    def begin(self, site: Site, names: Sequence[str]) -> None:
        _require_minority(site, names)
        site.kill(names)
        for name in names:
            site.flip_bit(name)

    def end(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.start_damaged(name)


@dataclass(frozen=True, slots=True, kw_only=True)
class SpoilDisk:
    """What the ledger of a node is written to is full, or slow, and is well again when it ends. The node is to go on by itself."""

    name: str
    is_full: bool = False
    flush_s: float = 0.0
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = PAUSED_S
    heals_s: float = 1.0
    admits: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.machines.set_disk(name, is_full=self.is_full, flush_s=self.flush_s)

    def end(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.machines.set_disk(name)


def _require_minority(site: Site, names: Sequence[str]) -> None:
    if 2 * len(names) >= len(site.names):
        raise NothingToStrike("this fault would destroy the ledger; only a minority of the nodes may lose their disks")
