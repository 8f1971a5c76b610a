"""What the contract must know of a runner to be played on it. A new one is a `Runner` in `parts.py`, and the handlers of
`sync_handlers.py` in its language."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path

from tests.contracts.runners.harness import RunnerHarness


@dataclass(frozen=True, slots=True, kw_only=True)
class Runner:
    """One kind of runner that the contract is tested on.

    Attributes:
        name: Its column in the table of runner behavior.
        start: Starts an executor with the contract's handlers, in its own folder. Skips if the machine lacks a part.
        excused: The cases that do not apply, each with the reason.
        is_slow: Whether its tests are marked `slow`, because a fresh machine first downloads and compiles it.
    """

    name: str
    start: Callable[[Path], AbstractContextManager[RunnerHarness]]
    excused: Mapping[str, str] = field(default_factory=dict)
    is_slow: bool = False
