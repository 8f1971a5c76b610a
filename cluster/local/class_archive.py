"""A Java class data sharing archive next to Kafka's jars, which saves a second of CPU time per broker start.

Java writes the archive when it exits, so it is created by the storage format tool, which always exits normally. Java
ignores an archive from another JVM but crashes on a truncated one, so the file gets its final name only once it is
complete and flushed to disk.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from zlib import crc32

_QUIET = ("-Xlog:cds=off", "-Xlog:cds+dynamic=off")


def archive_options(java: Path, jars: Path) -> list[str]:
    """Return the JVM options that use the archive, if it exists."""
    archive = _archive(java, jars)
    return [*_QUIET, f"-XX:SharedArchiveFile={archive}"] if archive.exists() else []


@contextmanager
def creating_archive(java: Path, jars: Path) -> Iterator[list[str]]:
    """Yield JVM options that use the archive, or that create it if it is missing.

    The JVM must exit within the context, and the caller must raise an exception if it failed.
    """
    if options := archive_options(java, jars):
        yield options
        return
    archive = _archive(java, jars)
    temporary = archive.with_suffix(f".{uuid.uuid4().hex}")
    try:
        yield [*_QUIET, f"-XX:ArchiveClassesAtExit={temporary}"]
        if temporary.exists():
            with temporary.open("rb") as file:
                os.fsync(file.fileno())
            temporary.replace(archive)
    finally:
        temporary.unlink(missing_ok=True)


def _archive(java: Path, jars: Path) -> Path:
    """Return the archive's path, which differs for each Java installation and changes when Java is updated."""
    program = java.resolve()
    return jars.parent / f"{jars.name}-{crc32(f'{program} {program.stat().st_mtime_ns}'.encode()):08x}.jsa"
