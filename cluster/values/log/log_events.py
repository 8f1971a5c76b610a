"""The messages between the threads that read the task log and the flow thread, which keeps the index.

The *task log* is the Kafka topic of tasks. Each partition is read by one node, its *owner*, until it is lost or *handed
over* gracefully to another. The readers *scan* it to its end, and the *flow thread* adds the records to the *index*,
its in-memory list of unfinished tasks, from which it dispatches them. A *checkpoint* is a saved copy of a partition's
index. The readers send a `LogEvent`; the flow thread sends `Reread` and `Progress`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from quorate.cluster.values.formats.checkpoint import Checkpoint
from quorate.cluster.values.formats.log_record import RecordGroup


class LogPartition(NamedTuple):
    """One period in which this node reads partition `number`. `assignment` is the period's ID within this process."""

    topic: str
    number: int
    assignment: int


class Opened(NamedTuple):
    """A partition is owned from now on.

    Attributes:
        partition: The partition.
        start: The committed offset, or the first retained one if that is higher. Everything below it is finished.
        end: The end of the log when the partition was opened. A previous owner may have started the tasks below it.
        checkpoint: The state at the scan's starting position, or None if the scan starts at `start`.
        is_clean: Whether the previous owner handed over gracefully.
    """

    partition: LogPartition
    start: int
    end: int
    checkpoint: Checkpoint | None
    is_clean: bool


class Scanned(NamedTuple):
    """The next records of a partition. `position` follows the last record read, which may have been a checkpoint."""

    partition: LogPartition
    groups: Sequence[RecordGroup]
    position: int
    stored_ms: int  # the timestamp of the first record


class Leaving(NamedTuple):
    """The partition is being handed over. Scanning has stopped, and a `Progress` with `is_last` will follow."""

    partition: LogPartition


class Closed(NamedTuple):
    """The last event of an assignment: the partition was lost, handed over, deleted or truncated."""

    partition: LogPartition


class Reread(NamedTuple):
    """A request to read records again, starting at offset `first`, and stopping before `stop` or after `bytes_max`."""

    number: int  # identifies the request
    topic: str
    partition: int
    first: int
    stop: int
    bytes_max: int


class Fetched(NamedTuple):
    """The one answer to a `Reread`: every record that exists in `[request.first, stop)`.

    After a failure, `stop` equals `request.first`.
    """

    request: Reread
    groups: Sequence[RecordGroup]
    stop: int


class Progress(NamedTuple):
    """What may be committed for a partition, once the outcomes of its finished tasks are on disk in the Raft log.

    Attributes:
        partition: The partition.
        offset: The oldest unfinished offset, or the scan position if nothing is unfinished.
        checkpoint: A new checkpoint to write, if any.
        is_last: Whether this ends a handover.
    """

    partition: LogPartition
    offset: int
    checkpoint: Checkpoint | None = None
    is_last: bool = False


LogEvent = Opened | Scanned | Leaving | Closed | Fetched


class LogInbox(Protocol):
    """Where the readers of the log send their events. Any thread may call these methods, and none of them waits."""

    def put(self, event: LogEvent) -> None: ...

    def has_room(self) -> bool:
        """Return whether more `Scanned` events are wanted now."""
