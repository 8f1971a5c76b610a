"""Judges from its heartbeats whether Celery's main process is frozen. This module does no I/O."""

from __future__ import annotations

HEARTBEAT_S = 1.0
UNREADY_S = 5.0  # after this silence, the worker is not ready and takes no more tasks
GIVE_UP_S = 30.0  # after this silence, it stops renewing its lease
STEP_S_MAX = 1.0  # a longer step means that the connector did not run either, as on a suspended machine


class Silence:
    def __init__(self, now: float) -> None:
        self._counted_s = now
        self._silent_s = 0.0

    def end(self) -> None:
        self._silent_s = 0.0

    def advance(self, now: float) -> None:
        self._silent_s += min(now - self._counted_s, STEP_S_MAX)
        self._counted_s = now

    @property
    def problem(self) -> str:
        """Why the worker is not ready, or ""."""
        is_frozen = self._silent_s >= UNREADY_S
        return f"Celery's main process has sent no heartbeat for over {UNREADY_S:g} s" if is_frozen else ""

    @property
    def gives_up(self) -> bool:
        return self._silent_s >= GIVE_UP_S
