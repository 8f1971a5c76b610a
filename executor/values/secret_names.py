"""Recognizes the names of parameters and fields that usually hold a secret."""

from __future__ import annotations

import re
from functools import lru_cache

ALL_ARGUMENTS = "*"  # among a handler's hidden arguments (`handlers/hidden_arguments.py`)
# `tokens` and `tokenizer` belong to language models.
SECRET_NAME = r"passw(?:or)?d|passphrase|secret|token(?!s(?![a-z])|iz)|credential|authorization|cookie|(?:api|access|private)[_ -]?key"
# Each match of `SECRET_NAME` contains one of these. Searching for them is many times faster.
SECRET_STEMS = (b"pass", b"secret", b"token", b"credential", b"authorization", b"cookie", b"key")
_SECRET_NAME = re.compile(SECRET_NAME, re.IGNORECASE)


def is_secret_name(name: str) -> bool:
    return _is_secret(name[-200:])


@lru_cache(maxsize=4096)
def _is_secret(name: str) -> bool:
    return _SECRET_NAME.search(name) is not None
