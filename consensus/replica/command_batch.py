"""Merges ledger calls of the same kind into one command, and gives each call its part of the answer.

The *ledger* is the state that Raft replicates, and a *key* is the integer ID of a task. A log entry holds several
commands and gets one answer for each. In the answer to a merged command, a *row* is the values for one key.

On every node, one command with 32 keys is much cheaper to apply than 32 commands with one key. Calls that are answered
per key (claim, release, fail) therefore share a command, unless a key would appear twice. Calls of the same kind on the
same key keep their order. Calls of different kinds are concurrent and have no defined order.

If the ledger refuses a merged command, none of its calls has taken effect, and each is proposed again separately.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.consensus.ledger.commands import Opcode

MERGED_KEYS_MAX = 4096  # the most keys in one merged command


@dataclass(frozen=True, slots=True)
class MergeableCommand:
    """The command `[opcode, session, pairs]`, whose answer has `stride` values per key. `pairs` is sorted by key."""

    opcode: Opcode
    pairs: Sequence[tuple[int, int]]
    stride: int


@dataclass(frozen=True, slots=True)
class AnswerLocation:
    """Locates a call's answer: the whole answer of `command`, or its rows at `rows` if the command is shared."""

    command: int
    shared: bool = False
    rows: Sequence[int] = ()
    stride: int = 0

    def of(self, answers: Sequence[Any]) -> Any:
        """Return this call's part of an entry's answers. A refusal, which is a dict, is returned whole."""
        answer = answers[self.command]
        if not self.shared or isinstance(answer, dict):
            return answer
        if len(self.rows) == 1:
            start = self.rows[0] * self.stride
            return answer[start : start + self.stride]
        return [value for row in self.rows for value in answer[row * self.stride : (row + 1) * self.stride]]


class _MergedCommand(NamedTuple):
    position: int  # among the entry's commands
    pairs: dict[int, int]  # the number that goes with each key


class CommandBatch:
    """The commands of one entry. Add the calls in order, then call `finish`."""

    def __init__(self, session: int) -> None:
        self._session = session
        self._commands: list[list[Any]] = []
        self._calls: list[tuple[int, MergeableCommand | None]] = []  # per call: its command's position, and its part
        self._open: dict[Opcode, _MergedCommand] = {}  # the merged commands that further calls may join
        self._merged: list[_MergedCommand] = []

    def add(self, command: list[Any]) -> None:
        """Add a call that needs a command of its own."""
        self._open.pop(command[0], None)  # later calls of this kind must not be merged ahead of this one
        self._calls.append((len(self._commands), None))
        self._commands.append(command)

    def add_mergeable(self, part: MergeableCommand) -> None:
        """Add a call to the open command of its kind, or start a new one if that is full or has one of its keys."""
        shared = self._open.get(part.opcode)
        if (
            shared is None
            or len(shared.pairs) + len(part.pairs) > MERGED_KEYS_MAX
            or any(key in shared.pairs for key, _ in part.pairs)
        ):
            shared = self._open[part.opcode] = _MergedCommand(len(self._commands), {})
            self._merged.append(shared)
            self._commands.append([part.opcode, self._session, []])
        shared.pairs.update(part.pairs)
        self._calls.append((shared.position, part))

    def finish(self) -> tuple[list[list[Any]], list[AnswerLocation]]:
        """Return the commands, and the location of each call's answer in the order in which the calls were added."""
        rows_by_command: dict[int, dict[int, int]] = {}
        for position, numbers in self._merged:
            keys = sorted(numbers)
            flat: list[int] = self._commands[position][2]  # the command's list of pairs, still empty
            previous_key = 0  # keys are encoded as gaps; see `ledger/commands.py`
            for key in keys:
                flat += (key - previous_key, numbers[key])
                previous_key = key
            rows_by_command[position] = {key: row for row, key in enumerate(keys)}
        locations = [
            AnswerLocation(command)
            if part is None
            else AnswerLocation(command, True, [rows_by_command[command][key] for key, _ in part.pairs], part.stride)
            for command, part in self._calls
        ]
        return self._commands, locations
