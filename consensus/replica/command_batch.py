"""Merges ledger calls of the same kind into one command, and gives each call its part of the answer.

A log entry holds several commands for the ledger, and each gets one answer.

Three kinds of call (claim, release and fail) consist of `(key, attempt number)` pairs. One command with 32 such pairs
is much cheaper to apply than 32 commands with one, so calls of the same kind are merged, unless a key would appear
twice. The answer is a flat list with the same number of values for each key, in key order. The values for one key are a
*row*, and each call gets the rows of its own keys.

Calls of the same kind on the same key keep their order. Calls of different kinds are concurrent and have no defined
order. If the ledger refuses a merged command, none of its calls has taken effect, and each is proposed again on
its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.consensus.ledger.commands import Opcode

MERGED_KEYS_MAX = 4096  # the most keys in one merged command


@dataclass(frozen=True, slots=True)
class MergeableCommand:
    """One call that can be merged. `pairs` is sorted by key, and `values_per_key` is the length of an answer row."""

    opcode: Opcode
    pairs: Sequence[tuple[int, int]]
    values_per_key: int


@dataclass(frozen=True, slots=True)
class AnswerLocation:
    """Locates a call's answer: all of the answer to its command, or certain rows of it if the command is merged."""

    position: int  # of the command within the entry
    is_merged: bool = False
    rows: Sequence[int] = ()
    values_per_key: int = 0

    def of(self, answers: Sequence[Any]) -> Any:
        """Return this call's part of an entry's answers. A refusal, which is a dict, is returned whole."""
        answer = answers[self.position]
        if not self.is_merged or isinstance(answer, dict):
            return answer
        width = self.values_per_key
        if len(self.rows) == 1:
            start = self.rows[0] * width
            return answer[start : start + width]
        return [value for row in self.rows for value in answer[row * width : (row + 1) * width]]


class _MergedCommand(NamedTuple):
    position: int  # among the entry's commands
    pairs: dict[int, int]  # the attempt number of each key


class CommandBatch:
    """The commands of one entry. Add the calls in order, then call `finish`.

    `session` is the ID under which the ledger knows the calling node. Every merged command carries it.
    """

    def __init__(self, session: int) -> None:
        self._session = session
        self._commands: list[list[Any]] = []
        # For each call: the position of its command, and its own pairs if that command is merged.
        self._calls: list[tuple[int, MergeableCommand | None]] = []
        self._joinable: dict[Opcode, _MergedCommand] = {}  # the merged commands that further calls may join
        self._merged: list[_MergedCommand] = []

    def add(self, command: list[Any]) -> None:
        """Add a call that needs a command of its own."""
        self._joinable.pop(command[0], None)  # later calls of this kind must not be merged ahead of this one
        self._calls.append((len(self._commands), None))
        self._commands.append(command)

    def add_mergeable(self, call: MergeableCommand) -> None:
        """Add a call to the joinable command of its kind, or to a new one if that is full or has one of its keys."""
        merged = self._joinable.get(call.opcode)
        if (
            merged is None
            or len(merged.pairs) + len(call.pairs) > MERGED_KEYS_MAX
            or any(key in merged.pairs for key, _ in call.pairs)
        ):
            merged = self._joinable[call.opcode] = _MergedCommand(len(self._commands), {})
            self._merged.append(merged)
            self._commands.append([call.opcode, self._session, []])
        merged.pairs.update(call.pairs)
        self._calls.append((merged.position, call))

    def finish(self) -> tuple[list[list[Any]], list[AnswerLocation]]:
        """Return the commands, and the location of each call's answer in the order in which the calls were added."""
        rows_by_command: dict[int, dict[int, int]] = {}
        for position, attempts in self._merged:
            keys = sorted(attempts)
            flat: list[int] = self._commands[position][2]  # the command's list of pairs, still empty
            previous_key = 0  # each key is encoded as its distance from the previous one
            for key in keys:
                flat += (key - previous_key, attempts[key])
                previous_key = key
            rows_by_command[position] = {key: row for row, key in enumerate(keys)}
        locations = [
            AnswerLocation(position)
            if call is None
            else AnswerLocation(
                position, True, [rows_by_command[position][key] for key, _ in call.pairs], call.values_per_key
            )
            for position, call in self._calls
        ]
        return self._commands, locations
