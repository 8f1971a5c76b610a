"""Reads the text files that users write (settings, tokens, tasks).

They must be UTF-8, regardless of the locale. A byte order mark is dropped.
"""

from __future__ import annotations

from pathlib import Path


class UnreadableFile(Exception):
    """A text file cannot be read or decoded.

    The message is written to follow the file's name ("cannot be read: ..."), and contains neither that name nor any
    content.
    """


def read_text_file(path: Path) -> str:
    """Return the text of a file; see `decode_text`. Raises `UnreadableFile`."""
    return decode_text(read_file(path))


def read_file(path: Path) -> bytes:
    """Return the bytes of a file. Raises `UnreadableFile`."""
    try:
        return path.read_bytes()
    except OSError as error:
        raise UnreadableFile(f"cannot be read: {error.strerror}") from None
    except ValueError:
        raise UnreadableFile("cannot be read: its name contains an invalid character") from None


def decode_text(data: bytes) -> str:
    """Decode UTF-8 text. Raises `UnreadableFile`."""
    if b"\0" in data:  # UTF-16 without a byte order mark would be valid UTF-8, with a NUL beside each character
        raise UnreadableFile("is not UTF-8 text (it has NUL bytes, as UTF-16 does): save it as UTF-8")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise UnreadableFile(f"is not UTF-8 text (line {line}): save it as UTF-8") from None
