"""Reads the text files that users write (settings, tokens, tasks), whichever editor or shell saved them.

UTF-8 is assumed regardless of the locale. A byte order mark is dropped, and UTF-16 and UTF-32 are recognized with or
without one.
"""

from __future__ import annotations

from json import detect_encoding
from pathlib import Path


class UnreadableFile(Exception):
    """A text file cannot be read or decoded.

    The message is written to follow the file's name ("cannot be read: ..."), and contains neither that name nor any
    content.
    """


def read_text_file(path: Path, *, or_latin_1: bool = False) -> str:
    """Return the text of a file; see `decode_text`. Raises `UnreadableFile`."""
    return decode_text(read_file(path), or_latin_1=or_latin_1)


def read_file(path: Path) -> bytes:
    """Return the bytes of a file. Raises `UnreadableFile`."""
    try:
        return path.read_bytes()
    except OSError as error:
        raise UnreadableFile(f"cannot be read: {error.strerror}") from None
    except ValueError:
        raise UnreadableFile("cannot be read: its name contains an invalid character") from None


def decode_text(data: bytes, *, or_latin_1: bool = False) -> str:
    """Decode Unicode text. Other bytes raise `UnreadableFile`, unless the file's format allows Latin-1."""
    encoding = detect_encoding(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        if not encoding.startswith("utf-8"):
            raise UnreadableFile(f"is not valid {encoding.upper()} text: save it as UTF-8") from None
        if or_latin_1:
            return error.object.decode("latin-1")
        line = error.object.count(b"\n", 0, error.start) + 1
        raise UnreadableFile(f"is not UTF-8 text (line {line}): save it as UTF-8") from None
