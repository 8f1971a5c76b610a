"""One case of the contract that every runner keeps: a sentence, and what proves it.

The cases stand in `values.py`, `endings.py`, `interruptions.py`, `service.py` and `http_troubles.py`; their order here is their order in
README.md.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.contracts.runners.harness import RunnerHarness

Proof = Callable[[RunnerHarness, Path], None]  # the folder is the case's own


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """`says`: the promise, as in the table. `name`: of the function that proves it. `is_slow`: it takes seconds of waiting, so it is played
    on a harness of its own, beside the others. `only_of`: the one runner that it concerns; "": all."""

    name: str
    says: str
    proof: Proof
    is_slow: bool = False
    only_of: str = ""

    def concerns(self, runner: str) -> bool:
        return self.only_of in ("", runner)


CASES: dict[str, Case] = {}


def case(says: str, *, is_slow: bool = False, only_of: str = "") -> Callable[[Proof], Proof]:
    """Makes a function a case."""

    def add(proof: Proof) -> Proof:
        assert proof.__name__ not in CASES, f"two cases are named {proof.__name__}"
        CASES[proof.__name__] = Case(name=proof.__name__, says=says, proof=proof, is_slow=is_slow, only_of=only_of)
        return proof

    return add
