"""The rules that keep keys unique across clusters, and when a ledger is lost, restored or rolled back.

Users' databases and services identify effects by task key, and can outlive a cluster or serve several. A new cluster
therefore starts at a random key, its *key base*.

Clients hold keys that Kafka has never seen, so Kafka's tasks do not show which keys were issued. Instead, nodes hand
out only keys below the key ceiling in the owner record, and a ledger that may have forgotten reservations skips all
keys below that ceiling. See docs/decisions/0038-key-ceiling.md.
"""

from __future__ import annotations

import secrets

from quorate.cluster.node.submitting.key_blocks import BLOCK_KEYS_MIN
from quorate.consensus import KeyService

KEYS_END = 1 << 53  # JavaScript and many JSON parsers round larger integers
KEY_BASES = range(1 << 44, 1 << 52)  # clusters that were founded before version 0.8 count from 1
CEILING_STEP = 50_000_000
UNRECORDED_KEYS = 1_000_000_000  # assumed to be reserved beyond the known keys, where no ceiling is available
RANDOM_SKIP_MAX = 1 << 40  # separates two recoveries from the same evidence
KEYS_PER_RESERVE = 1 << 20
RESERVES_AT_ONCE_MAX = 256
SKIPPED_SHARE = 8  # each round skips an eighth of the remaining keys, so that concurrent nodes hardly overshoot
RESERVE_TIMEOUT_S = 10.0


def has_issued_keys(reserved: range) -> bool:
    """Return whether a ledger that has reserved these keys has issued any for tasks.

    Storing the cluster's identity uses up a few keys, but fewer than the smallest block that is reserved for tasks.
    """
    return len(reserved) >= BLOCK_KEYS_MIN


def start_at_random_base(ledger: KeyService) -> None:
    """Choose the key base, unless the ledger has one or has issued keys. Raises `ConsensusError` and `TimeoutError`."""
    base = secrets.choice(KEY_BASES)
    ledger.skip_keys(base, base, unless_above=BLOCK_KEYS_MIN)


def ceiling_for(high_water: int) -> int:
    """Return the ceiling that leaves at least half a step of keys above `high_water`."""
    return min(KEYS_END, ((high_water + CEILING_STEP // 2) // CEILING_STEP + 1) * CEILING_STEP)


def first_key_after_loss(ceiling: int, newest_key: int) -> int:
    """Return a key above all that a lost ledger has issued. `newest_key` is the highest one in Kafka.

    Kafka has no ceiling if it has lost the owner topic. Versions before 0.7 record none, and may have passed one that
    was recorded before a downgrade.
    """
    return ceiling if newest_key < ceiling else newest_key + UNRECORDED_KEYS + secrets.randbelow(RANDOM_SKIP_MAX)


def skip_keys_below(ledger: KeyService, first_key: int) -> None:
    """Reserve and discard all keys below `first_key`. Raises `ConsensusError` and `TimeoutError`.

    This is for the short distance to the ceiling at a restart. Unlike `KeyService.skip_keys`, ordinary reservations keep
    a rollback to version 0.7 possible.
    """
    while (left := first_key - ledger.high_water()) > 0:
        calls = min(RESERVES_AT_ONCE_MAX, 1 + left // (SKIPPED_SHARE * KEYS_PER_RESERVE))
        for future in [ledger.reserve_future(min(left, KEYS_PER_RESERVE)) for _ in range(calls)]:
            future.result(RESERVE_TIMEOUT_S)
