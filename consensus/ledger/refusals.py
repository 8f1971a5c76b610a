"""Encodes a refused command's answer as `{"refused": message}`, with a `code` if programs must react to it.

The ledger answers every command. Each replica stores the answers for a while, so that a command that is proposed twice
gets the same answer.

A stored answer must have the same size on every replica, because replicas discard old answers at a size limit and must
all discard the same ones. The journal entries of every format must also replay to the same answers, and format 1 had no
codes. The code is therefore removed before an answer is stored, and restored from the end of the message when the
answer is read.
"""

from __future__ import annotations

import enum
from typing import Any

import msgpack

from quorate.consensus.ledger.commands import CommandRefused, SessionClosed


class RefusalCode(enum.StrEnum):
    """The refusals that callers handle. After `SESSION_CLOSED`, a node sends the call again in its next session."""

    SESSION_CLOSED = "session-closed"


MESSAGE_SUFFIXES = {RefusalCode.SESSION_CLOSED: "is closed"}


def refused(reason: CommandRefused) -> dict[str, str]:
    """Return the answer to a command that was refused for this reason."""
    if isinstance(reason, SessionClosed):
        return {"refused": str(reason), "code": RefusalCode.SESSION_CLOSED}
    return {"refused": str(reason)}


def has_code(answer: Any, code: RefusalCode) -> bool:
    return isinstance(answer, dict) and answer.get("code") == code


def pack_answers(answers: list[Any]) -> bytes:
    """Encode the answers of one log entry for storage, without their codes."""
    if any(isinstance(answer, dict) for answer in answers):
        answers = [_without_code(answer) for answer in answers]
    return bytes(msgpack.packb(answers))


def unpack_answers(packed: bytes) -> list[Any]:
    """Decode stored answers and restore their codes. Answers of custom tables may be maps with integer keys."""
    return [_with_code(answer) for answer in msgpack.unpackb(packed, strict_map_key=False)]


def _without_code(answer: Any) -> Any:
    if isinstance(answer, dict) and isinstance(answer.get("code"), RefusalCode):
        return {"refused": answer["refused"]}
    return answer


def _with_code(answer: Any) -> Any:
    match answer:
        case {"refused": str(message)}:
            for code, suffix in MESSAGE_SUFFIXES.items():
                if message.endswith(suffix):
                    return {"refused": message, "code": code}
    return answer
