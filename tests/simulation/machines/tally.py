"""A replicated table, used only by the simulation, that records the order in which numbered commands took effect.

A number recorded twice is a duplicated effect, and a missing number is a lost one. A command returns its position in
the order, which shows whether a caller received its own answer or another call's.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgpack

from quorate.consensus.ledger.commands import FIRST_FOREIGN_OPCODE, CommandRefused
from quorate.consensus.ledger.table import Context

NOTE = FIRST_FOREIGN_OPCODE  # [number, padding] -> position, from 1; multiples of 50 are refused
PIECE_NUMBERS = 200


class Tally:
    name = "tally"
    version = 1
    opcodes = (NOTE,)

    def __init__(self) -> None:
        self.positions: dict[int, int] = {}
        self.doubled: list[int] = []

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [_, int(number), bytes()] if number % 50 != 0:
                if number in self.positions:
                    self.doubled.append(number)
                self.positions[number] = len(self.positions) + 1
                return self.positions[number]
            case _:
                raise CommandRefused("the tally refuses every fiftieth number")

    def freeze(self) -> Iterator[bytes]:
        numbers = list(self.positions)  # in order of position
        pieces = [numbers[start : start + PIECE_NUMBERS] for start in range(0, len(numbers), PIECE_NUMBERS)]
        return iter([bytes(msgpack.packb(piece)) for piece in pieces])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        numbers = [number for piece in pieces for number in msgpack.unpackb(piece)]
        self.positions = {number: position for position, number in enumerate(numbers, 1)}
