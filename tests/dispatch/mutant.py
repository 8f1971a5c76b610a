"""The description of a deliberate fault, which removes one rule. The simulation must detect it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from tests.dispatch.scenario import Scenario

Replacement = tuple[Any, str, Any]


class Mutant(NamedTuple):
    """`change` is an attribute and its replacement, or a list of such.

    `symptom` starts the message of the invariant that must fail in `scenario`.
    """

    change: Replacement | list[Replacement]
    symptom: str
    scenario: Callable[[int], Scenario]

    @property
    def changes(self) -> list[Replacement]:
        return self.change if isinstance(self.change, list) else [self.change]
