"""The IDs of task results: "KEY-TIME-SIGNATURE".

KEY is the task's integer ID in the cluster, and TIME is when it was enqueued, in hexadecimal milliseconds.

Django asks for a result by its ID alone, but the cluster does not store which function a finished task ran. The
signature covers the function's name, so trying each known name recovers it. The signature also makes IDs as hard to
guess as Django's random ones, although keys are consecutive. Applications rely on that when they put an ID in a URL.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Iterable
from typing import NamedTuple

SIGNATURE_CHARS = 24  # 96 bits; Django requires IDs of fewer than 64 characters
_ID = re.compile(rf"([0-9]{{1,19}})-([0-9a-f]{{1,12}})-[0-9a-f]{{{SIGNATURE_CHARS}}}")


class ResultId(NamedTuple):
    """The contents of an ID.

    Attributes:
        name: The module path of the task's function.
        key: The task's key, or 0 if it was written to the outbox table without one.
        enqueued_ms: When it was enqueued, or 0 if unknown.
    """

    name: str
    key: int
    enqueued_ms: int

    def signed(self, secret: bytes) -> str:
        """Return the ID as text, with its signature."""
        start = f"{self.key}-{self.enqueued_ms:x}"
        signature = hmac.digest(secret, f"quorate.django_tasks {start} {self.name}".encode(), "sha256").hex()
        return f"{start}-{signature[:SIGNATURE_CHARS]}"


def verified(text: str, names: Iterable[str], secrets: Iterable[bytes]) -> ResultId | None:
    """Return the contents of an ID that one of `secrets` signed for one of the task `names`, or else None."""
    if (parts := _ID.fullmatch(text)) is None:
        return None
    key, enqueued_ms = int(parts[1]), int(parts[2], 16)
    candidates = [ResultId(name, key, enqueued_ms) for name in names]
    for secret in secrets:
        for candidate in candidates:
            if hmac.compare_digest(candidate.signed(secret), text):
                return candidate
    return None
