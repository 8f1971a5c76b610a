"""A *namespace* keeps a Celery application apart from others on one cluster, as a Redis database or a virtual host does.

The names of its queues, broadcast channels and revocations are stored as `/NAMESPACE/NAME`. The default namespace is
"", and its names are stored as they are.
"""

from __future__ import annotations

import re
from urllib.parse import quote

_QUALIFIED = re.compile(r"/([^/]+)/(.+)", re.DOTALL)


def namespace_of(path: str, key_prefix: str) -> str:
    """Return the namespace for a database number or a virtual host, together with a `global_keyprefix`."""
    path = "" if path in ("0", "/") else path
    return "+".join(quote(part, safe=":{}") for part in (path, key_prefix)[: 2 if key_prefix else 1])


def qualify(namespace: str, name: str) -> str:
    return f"/{namespace}/{name}" if namespace else name


def split_namespace(stored: str) -> tuple[str, str]:
    """Return the namespace and the name."""
    return (found[1], found[2]) if (found := _QUALIFIED.fullmatch(stored)) else ("", stored)
