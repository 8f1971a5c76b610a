"""Merges calls of the same kind into one command, and gives each call its part of the answer (pure).

On every node, one command with 32 keys is much cheaper to apply than 32 commands with one key. Calls that are answered
per key (claim, release, fail) therefore share a command, unless a key would appear twice. Calls of the same kind on the
same key keep their order. Calls of different kinds are concurrent and have no defined order.

If the ledger refuses a merged command, none of its calls has taken effect, and each is proposed again separately.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from quorate.consensus.ledger.commands import Opcode

MERGED_KEYS_MAX = 4096  # the most keys in one merged command


@dataclass(frozen=True, slots=True)
class MergeableCommand:
    """The command `[opcode, session, pairs]`, whose answer has `stride` values per key. `pairs` is sorted by key."""

    opcode: Opcode
    pairs: Sequence[tuple[int, int]]
    stride: int


@dataclass(frozen=True, slots=True)
class AnswerPlace:
    """Locates a call's answer: the whole answer of `command`, or its rows at `places` if the command is shared."""

    command: int
    shared: bool = False
    places: Sequence[int] = ()
    stride: int = 0

    def of(self, answers: Sequence[Any]) -> Any:
        answer = answers[self.command]
        if not self.shared or isinstance(answer, dict):
            return answer
        if len(self.places) == 1:
            start = self.places[0] * self.stride
            return answer[start : start + self.stride]
        return [value for place in self.places for value in answer[place * self.stride : (place + 1) * self.stride]]


class CommandBatch:
    """The commands of one entry. Add the calls in order, then call `finish`."""

    def __init__(self, session: int) -> None:
        self._session = session
        self._commands: list[list[Any]] = []
        self._members: list[tuple[int, MergeableCommand | None]] = []
        self._open: dict[Opcode, tuple[int, dict[int, int]]] = {}
        self._shared: list[tuple[int, dict[int, int]]] = []

    def add(self, command: list[Any]) -> None:
        self._open.pop(command[0], None)  # later calls of this kind must not be merged ahead of this one
        self._members.append((len(self._commands), None))
        self._commands.append(command)

    def add_mergeable(self, wanted: MergeableCommand) -> None:
        shared = self._open.get(wanted.opcode)
        if (
            shared is None
            or len(shared[1]) + len(wanted.pairs) > MERGED_KEYS_MAX
            or any(key in shared[1] for key, _ in wanted.pairs)
        ):
            shared = self._open[wanted.opcode] = (len(self._commands), {})
            self._shared.append(shared)
            self._commands.append([wanted.opcode, self._session, []])
        shared[1].update(wanted.pairs)
        self._members.append((shared[0], wanted))

    def finish(self) -> tuple[list[list[Any]], list[AnswerPlace]]:
        """Return the commands, and the location of each call's answer in the order in which the calls were added."""
        ranks: dict[int, dict[int, int]] = {}
        for place, numbers in self._shared:
            keys = sorted(numbers)
            flat: list[int] = self._commands[place][2]
            before = 0
            for key in keys:
                flat += (key - before, numbers[key])
                before = key
            ranks[place] = {key: rank for rank, key in enumerate(keys)}
        places = [
            AnswerPlace(command)
            if wanted is None
            else AnswerPlace(command, True, [ranks[command][key] for key, _ in wanted.pairs], wanted.stride)
            for command, wanted in self._members
        ]
        return self._commands, places
