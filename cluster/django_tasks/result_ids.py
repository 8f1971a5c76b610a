"""The IDs of task results: "KEY-TIME-SIGNATURE".

The cluster does not store which handler a finished key belonged to, but Django asks for a result by its ID alone. The
signature covers the task's name, so an ID identifies its task. It also makes IDs as hard to guess as Django's random
ones, although keys are consecutive. Applications rely on that when they put an ID in a URL.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Iterable
from typing import NamedTuple

SIGNATURE_CHARS = 24  # 96 bits; Django requires IDs of fewer than 64 characters
_ID = re.compile(rf"([0-9]{{1,19}})-([0-9a-f]{{1,12}})-[0-9a-f]{{{SIGNATURE_CHARS}}}")


class ResultId(NamedTuple):
    """The contents of an ID. `key` is 0 if the relay assigns it later, and `enqueued_ms` is 0 if it is unknown."""

    name: str
    key: int
    enqueued_ms: int

    def signed(self, secret: bytes) -> str:
        start = f"{self.key}-{self.enqueued_ms:x}"
        signature = hmac.digest(secret, f"quorate.django_tasks {start} {self.name}".encode(), "sha256").hex()
        return f"{start}-{signature[:SIGNATURE_CHARS]}"


def verified(text: str, names: Iterable[str], secrets: Iterable[bytes]) -> ResultId | None:
    """Return the contents of an ID that one of `secrets` signed for one of the task `names`, or else None."""
    if (parts := _ID.fullmatch(text)) is None:
        return None
    candidates = [ResultId(name, int(parts[1]), int(parts[2], 16)) for name in names]
    return next(
        (candidate for key in secrets for candidate in candidates if hmac.compare_digest(candidate.signed(key), text)),
        None,
    )
