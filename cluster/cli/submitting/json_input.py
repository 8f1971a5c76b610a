"""Parses the JSON that users give to commands: the records of a task file."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from quorate.cluster.client.submitting.json_tasks import TOO_DEEP, StrictDecoder
from quorate.cluster.values.errors import Refused

FORMAT = 'use JSON Lines, one object per line, such as {"handler": "send_mail", "args": ["ann@example.com"]}'
_GAP = re.compile(r"[\s\ufeff]*")  # files that were concatenated have a byte order mark in the middle
# A CSV file: its first line does not start like JSON and has a delimiter, or is only the heading "handler" or "args".
_DELIMITED = re.compile(r"[^\n{\[][^\n]*[,;\t|]|(?i:handler|args)\s*\n")


def read_records(text: str, file: str) -> tuple[str, list[tuple[int, Any]]]:
    """Return what the records are numbered by ("line" or "item"), and each record with its number. Raises `Refused`.

    The text is either a series of JSON values, usually one per line, or a single JSON array.
    """
    text = re.sub(r"\r\n?", "\n", text)
    if _DELIMITED.match(text.lstrip()):
        raise Refused(f"{file} looks like CSV, which is not supported: {FORMAT}")
    records = list(_values(text, file))
    if len(records) == 1:
        [(_, only_value)] = records
        if isinstance(only_value, list):
            return "item", list(enumerate(only_value, start=1))
    return "line", records


def _values(text: str, file: str) -> Iterator[tuple[int, Any]]:
    """Yield each JSON value in the text with the number of the line on which it starts. Raises `Refused`."""
    decoder, line = StrictDecoder(), 1
    start = end = 0  # the position of the previous value in the text
    while True:
        gap = _GAP.match(text, end)
        assert gap is not None
        if gap.end() == len(text):
            return
        line, start = line + text.count("\n", start, gap.end()), gap.end()
        try:
            value, end = decoder.raw_decode(text, start)
        except Refused as error:
            raise Refused(f"{file}, in the value that starts on line {line}: {error}") from None
        except RecursionError:
            raise Refused(f"{file} line {line} is {TOO_DEEP}") from None
        except json.JSONDecodeError as error:
            raise Refused(f"{file} {_describe_syntax_error(error, start, line)}") from None
        except ValueError:  # the only other cause; the decoder does not report its position
            raise Refused(f"{file} has a number with too many digits, at or after line {line}") from None
        yield line, value


def _describe_syntax_error(error: json.JSONDecodeError, start: int, start_line: int) -> str:
    """Name the line to correct and the fault, for an error in the value that begins at the position `start`."""
    text, position, fault = error.doc, error.pos, error.msg.removesuffix(" at").removesuffix(" starting")
    before, after = text[:position].rstrip(), text[position : position + 1]
    is_array = text[start] == "["
    if not after or (not is_array and after == "{" and error.colno == 1):
        # The decoder notices a missing bracket only at the end of the file, or at the next record.
        return f"line {start_line} is not valid JSON: the {'array' if is_array else 'object'} is never closed"
    if after in "]}" and before.endswith(","):  # Python 3.13 reports this itself
        position, fault = len(before) - 1, "Illegal trailing comma"
    elif fault.startswith("Illegal trailing comma"):
        fault = "Illegal trailing comma"
    line, column = text.count("\n", 0, position) + 1, position - text.rfind("\n", 0, position)
    advice = "" if text[start] in "[{" else f"; {FORMAT}"
    return f"line {line} is not valid JSON: {fault[0].lower()}{fault[1:]} at column {column}{advice}"
