"""The `on_dead` handler of Celery tasks, which tells Celery of a failure that it has not seen."""

from __future__ import annotations

ENDED = "celery.ended"  # the handler's name, before its queue
RECORDED = "FAILURE: "  # starts the error of a dead task whose failure Celery has handled already


def is_needless(on_dead: str, error: str) -> bool:
    """Return whether this hook would do nothing. That is so for most failures, and a hook costs as much as a task."""
    return error.startswith(RECORDED) and on_dead.startswith(f"{ENDED}@")
