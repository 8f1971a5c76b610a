"""The *stamp* of a committed offset, which says to which topic the offset refers.

Kafka stores a commit under the topic's name. A late commit from before a topic was deleted and created again therefore
looks valid, and would make the next reader skip new records. So each commit's metadata has a hash of the topic ID.

The metadata is `topic:STAMP`, or a pointer to a checkpoint (`checkpoint.py`) whose ID contains the stamp. Version 0.3
ignores the first form and reads the second. Its own commits have no stamp, and its checkpoint IDs are below `STAMPED`.
"""

from __future__ import annotations

import re

from quorate.cluster.values.formats.checkpoint import parse_pointer

# With these sizes, a checkpoint ID has at most the 19 digits that a pointer allows.
STAMP_BITS, SERIAL_BITS = 28, 31
STAMPED = 1 << 63


def stamp_of(high_bits: int, low_bits: int) -> int | None:
    """Return the stamp for the two halves of a topic ID, which is random. A broker without topic IDs reports zero."""
    return (high_bits ^ low_bits) % (1 << STAMP_BITS) if high_bits or low_bits else None


def stamped_metadata(stamp: int | None) -> str:
    """Return the metadata of a commit that points to no checkpoint."""
    return "" if stamp is None else f"topic:{stamp}"


def stamped_checkpoint_id(stamp: int | None, random_bits: int) -> int:
    """Return a new checkpoint ID, given at least `SERIAL_BITS` random bits."""
    serial = random_bits % (1 << SERIAL_BITS)
    return serial if stamp is None else STAMPED | stamp << SERIAL_BITS | serial


def is_for_another_topic(metadata: str | None, stamp: int | None) -> bool:
    """Return whether a commit with this metadata was made for a topic other than the one with this stamp."""
    if stamp is None or not metadata:
        return False
    if (pointer := parse_pointer(metadata)) is not None:
        return pointer.id >= STAMPED and (pointer.id - STAMPED) >> SERIAL_BITS != stamp
    return re.fullmatch("topic:[0-9]+", metadata) is not None and metadata != stamped_metadata(stamp)
