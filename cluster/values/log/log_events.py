"""The messages between the threads that read tasks from Kafka and the thread that dispatches them.

The *task log* is the Kafka topic of tasks. Each partition is read by one node, its *owner*. One period of ownership is
an *assignment*. It ends when the node loses the partition, or *hands it over* gracefully to another node.

The reader threads *scan* each owned partition, which means reading it in order up to its end. They send what they find
as a `LogEvent` to the flow thread. The events of one assignment are:

    Opened, any number of Scanned (and in a handover, one Leaving among them), Closed

The node's producers also send `Written`, so that its own records need not wait for the scan.

The flow thread sends back `Reread` to get records again, and `Progress` to have an offset committed. `Progress` may
include a checkpoint, which is written to the partition itself so that the next owner need not scan those records again.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from quorate.cluster.values.formats.checkpoint import Checkpoint
from quorate.cluster.values.formats.log_record import RecordGroup


class LogPartition(NamedTuple):
    """Partition `number` of `topic`, during one assignment. `assignment` is an ID that is unique in this process."""

    topic: str
    number: int
    assignment: int


class Opened(NamedTuple):
    """The first event of an assignment: this node now owns the partition.

    Attributes:
        partition: The partition.
        start: The committed offset, or the first retained one if that is higher. Everything below it is finished.
        end: The end of the log when the partition was opened. A previous owner may have started the tasks below it.
        checkpoint: The unfinished offsets from `start` up to `checkpoint.position`, where the scan begins. If it is
            None, the scan begins at `start`.
        is_clean: Whether the previous owner handed over gracefully.
    """

    partition: LogPartition
    start: int
    end: int
    checkpoint: Checkpoint | None
    is_clean: bool


class Scanned(NamedTuple):
    """The next records of a partition.

    Attributes:
        partition: The partition.
        groups: The records, grouped by the queue that each belongs to. Checkpoints are left out.
        position: The offset at which the scan continues.
        stored_ms: The timestamp of the first record.
        checkpoint_bytes: The size of the checkpoints among the records.
    """

    partition: LogPartition
    groups: Sequence[RecordGroup]
    position: int
    stored_ms: int
    checkpoint_bytes: int = 0


class Written(NamedTuple):
    """Records that this node has written to the task log, and that all replicas have, ordered by partition and offset.

    Each row has a partition number, an offset, a key and a value.
    """

    rows: Sequence[tuple[int, int, bytes, bytes]]


class Leaving(NamedTuple):
    """The partition is being handed over. The flow thread indexes no more records, and owes a final `Progress`."""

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
    """A request to commit a partition's offset to Kafka.

    The commit must wait until the outcomes of the finished tasks are on disk in the Raft log.

    Attributes:
        partition: The partition.
        offset: The oldest unfinished offset, or the scan position if nothing is unfinished.
        checkpoint: A new checkpoint to write, if any.
        is_last: Whether this is the final `Progress`, which ends a handover.
    """

    partition: LogPartition
    offset: int
    checkpoint: Checkpoint | None = None
    is_last: bool = False


class ScanNow(NamedTuple):
    """A request to scan without pauses for a while, because there may be records for which no `Written` comes."""


class Reopen(NamedTuple):
    """A request to close a partition and open it again, because its records differ from those that were `Written`."""

    partition: LogPartition


LogEvent = Opened | Scanned | Written | Leaving | Closed | Fetched


class LogInbox(Protocol):
    """Where the readers of the log send their events. Any thread may call these methods, and none of them waits."""

    def put(self, event: LogEvent) -> None: ...

    def has_room(self) -> bool:
        """Return whether more `Scanned` events are wanted now."""
