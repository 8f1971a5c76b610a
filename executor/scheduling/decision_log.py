"""A log of recent scheduling and labeling decisions, each with its reason."""

from __future__ import annotations

from collections import deque

from quorate.executor.values.task import Reason

REASONS_KEPT = 500


class DecisionLog:
    """Keeps the most recent `kept` decisions."""

    def __init__(self, kept: int = REASONS_KEPT) -> None:
        self._reasons: deque[Reason] = deque(maxlen=kept)

    def note(self, now: float, subject: str, decision: str, why: str) -> None:
        self._reasons.append(Reason(at_s=now, subject=subject, decision=decision, why=why))

    def reasons(self) -> list[Reason]:
        """Return the decisions, oldest first."""
        return list(self._reasons)
