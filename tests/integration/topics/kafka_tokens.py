"""Token functions for the test broker, which accepts unsigned tokens."""

import base64
import json
import time

from tests.secured_kafka import USER

LIFETIME_S = 6.0
issued: list[float] = []


def in_milliseconds() -> tuple[str, int]:
    """Return the expiry time in the unit that Amazon's signer uses."""
    issued.append(now := time.time())
    claims = ({"alg": "none"}, {"sub": USER, "iat": now - 1, "exp": now + 600})
    parts = [base64.urlsafe_b64encode(json.dumps(each).encode()).rstrip(b"=").decode() for each in claims]
    return ".".join([*parts, ""]), int((now + LIFETIME_S) * 1000)


def failing() -> tuple[str, int]:
    raise PermissionError("hunter2")


def without_expiry() -> str:
    return "hunter2"
