"""Escapes control characters, so that text from a task cannot move the cursor or recolor a terminal."""

from __future__ import annotations

import re

# C0 and C1 controls and lone surrogates. Tabs and line ends (LF, CRLF) are kept.
_UNSAFE = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ud800-\udfff]|\r(?!\n)")


def printable(text: str) -> str:
    r"""Return `text` with each control character written as an escape sequence, such as `\x1b`."""
    return _UNSAFE.sub(lambda found: _escape(ord(found[0])), text)


def utf8_safe(text: str) -> str:
    """Replace characters that cannot be encoded as UTF-8."""
    return text.encode("utf-8", "replace").decode()


def printable_json(line: str) -> str:
    r"""Return a line of JSON with each control character written as `\uXXXX`. It parses to the same value."""
    return _UNSAFE.sub(lambda found: f"\\u{ord(found[0]):04x}", line)


def _escape(code: int) -> str:
    return f"\\x{code:02x}" if code < 0x100 else f"\\u{code:04x}"
