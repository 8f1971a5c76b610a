"""Creates the journal's segment files, and reads and repairs them at startup.

The *vote slots* are two small files that store a `Vote`: the term and vote, the numbers of the oldest and newest
segment, and how far the newest was flushed.

Segments are numbered consecutively and named `journal-<number>-<first index>.seg`. The index alone would be ambiguous,
because after a truncation two segments can start at the same index. The vote slots record which numbers must exist, so
any missing segment is detected.

An empty segment after the last recorded one was being created when the process ended. Nothing in it was acknowledged
and its predecessor is complete, so it is removed.
"""

from __future__ import annotations

import re
from contextlib import closing
from dataclasses import dataclass

from quorate.consensus.errors import DataDirectoryError
from quorate.consensus.storage.disk import Disk, DiskFile
from quorate.consensus.storage.records import (
    REJOIN_ADVICE,
    Damaged,
    FileKind,
    Header,
    LogEntry,
    Scan,
    encode_header,
    read_header,
    scan,
)
from quorate.consensus.storage.votes import Vote

_NAME = re.compile(r"journal-(\d{10})-(\d{20})\.seg")


@dataclass(slots=True, kw_only=True)
class Segment:
    """One file of the journal."""

    number: int
    name: str
    last_index: int = 0  # the highest index of any entry, including truncated ones


def is_segment(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


def create_segment(
    disk: Disk, *, number: int, first_index: int, cluster: str, node: str
) -> tuple[Segment, Header, DiskFile]:
    """Create a segment with its header, and flush the file and the directory. On an error, no file is left."""
    name = f"journal-{number:010d}-{first_index:020d}.seg"
    data = encode_header(FileKind.SEGMENT, cluster=cluster, node=node, extra=(number, first_index))
    file = disk.create(name)
    try:
        file.write(data)
        file.sync()
        disk.sync_directory()
    except OSError:
        file.close()
        disk.remove(name)
        raise
    header = read_header(data, FileKind.SEGMENT, name=name, cluster=cluster, node=node)
    return Segment(number=number, name=name), header, file


@dataclass(slots=True, kw_only=True)
class RecoveredJournal:
    """The journal as it is on disk. `end_bytes`, `header` and `sealed` belong to the last segment.

    `sealed` says whether its last valid record is a *seal*, which is written after a flush to show that it completed.
    """

    segments: list[Segment]
    entries: list[LogEntry]
    header: Header
    end_bytes: int
    sealed: bool
    commit_index: int
    repairs: list[str]


def read_segments(disk: Disk, expected: Vote, *, cluster: str, node: str) -> RecoveredJournal:
    """Read, validate and repair the segments, without flushing them. Raise `DataDirectoryError` on corruption.

    `expected` is the content of the vote slots, which says which segments must exist.
    """
    repairs: list[str] = []
    names = _names(disk)
    for number in sorted(names):
        if number < expected.first_segment:
            disk.remove(names.pop(number))  # compaction had dropped it, but the deletion did not reach the disk
    _remove_unfinished(disk, names, expected, cluster, node, repairs)
    for number in range(expected.first_segment, expected.last_segment + 1):
        if number not in names:
            raise DataDirectoryError(f"segment {number} of the journal is missing: restore it, or {REJOIN_ADVICE}")
    if max(names) > expected.last_segment:
        raise DataDirectoryError(
            f"{names[max(names)]} is newer than the vote files, which must have been replaced by old copies: {REJOIN_ADVICE}"
        )
    segments, entries, commit_index = [], list[LogEntry](), 0
    for number in sorted(names):
        segment, header, result = _read_segment(disk, number, names[number], entries, cluster, node)
        segments.append(segment)
        commit_index = max(commit_index, result.commit_index)
        size = disk.size_bytes(segment.name)
        synced_bytes = expected.synced_bytes if number == expected.last_segment else size
        # The valid records end before the flushed length, or a later record proves that the bad bytes were flushed.
        if result.good_bytes < synced_bytes or result.proof is not None:
            raise _damage(segment.name, result.good_bytes, "the damaged data had been acknowledged")
        if result.good_bytes < size:
            _truncate_torn_write(disk, segment.name, result.good_bytes, size, repairs)
    return RecoveredJournal(
        segments=segments,
        entries=entries,
        header=header,
        end_bytes=result.good_bytes,
        sealed=result.sealed,
        commit_index=commit_index,
        repairs=repairs,
    )


def _names(disk: Disk) -> dict[int, str]:
    names: dict[int, str] = {}
    for name in disk.names():
        if match := _NAME.fullmatch(name):
            number = int(match[1])
            if number in names:
                raise DataDirectoryError(
                    f"{names[number]} and {name} have the same number, so one of them does not belong here: {REJOIN_ADVICE}"
                )
            names[number] = name
    return names


def _remove_unfinished(
    disk: Disk, names: dict[int, str], expected: Vote, cluster: str, node: str, repairs: list[str]
) -> None:
    """Remove an empty segment that follows the last recorded one, from the disk and from `names`."""
    number = expected.last_segment + 1
    name = names.get(number)
    if name is None:
        return
    first_index = int(name[19:39])  # the second number in the name
    header = encode_header(FileKind.SEGMENT, cluster=cluster, node=node, extra=(number, first_index))
    if disk.size_bytes(name) > len(header):
        return  # it has records, so its creation was not interrupted; the caller refuses it
    disk.remove(name)
    disk.sync_directory()
    del names[number]
    repairs.append(f"removed the empty segment {name}, which was being created when the node stopped")


def _read_segment(
    disk: Disk, number: int, name: str, entries: list[LogEntry], cluster: str, node: str
) -> tuple[Segment, Header, Scan]:
    """Read one segment, and replay its records onto `entries`."""
    data = disk.read(name)
    try:
        header = read_header(data, FileKind.SEGMENT, name=name, cluster=cluster, node=node)
        if header.extra[0] != number:  # `extra` is (number, first index)
            raise DataDirectoryError(f"{name} is segment {header.extra[0]} under a wrong name: {REJOIN_ADVICE}")
        result = scan(data, header, entries)
    except Damaged as damage:
        raise _damage(name, damage.offset, str(damage)) from damage
    return Segment(number=number, name=name, last_index=result.last_index), header, result


def _truncate_torn_write(disk: Disk, name: str, good_bytes: int, size: int, repairs: list[str]) -> None:
    with closing(disk.open(name)) as file:
        file.truncate(good_bytes)
    repairs.append(
        f"{name}: truncated a torn write of {size - good_bytes} bytes at byte {good_bytes}; the data had not been "
        "acknowledged"
    )


def _damage(name: str, offset: int, why: str) -> DataDirectoryError:
    return DataDirectoryError(f"{name} is damaged at byte {offset} ({why}): {REJOIN_ADVICE}")
