"""The separator between records that `envelope.py` decodes as one array.

It is random and known only to this process, so a crafted record cannot extend into the next one. This is the only
randomness in `values/`.
"""

from __future__ import annotations

import secrets

SEPARATOR = 1 << 63 | secrets.randbits(63)
