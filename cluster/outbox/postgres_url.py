"""Converts an application's PostgreSQL URL to a URL that libpq accepts.

`$DATABASE_URL` is usually written for another library, such as asyncpg or Prisma, and libpq rejects their parameters.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from urllib.parse import unquote

from quorate.cluster.values.errors import SettingsError

_PARTS = re.compile(r"((?:[^@/]*@)?[^?]*)\??(.*)", re.DOTALL)  # as in libpq, a password may contain "?"
_SSL_MODES = {"true": "require", "1": "require", "false": "disable", "0": "disable"} | {
    mode: mode for mode in ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
}
# The relay has one connection and prepares no statements, so settings of pools and statement caches do not concern it.
_IGNORED = frozenset(
    {
        "connection_limit",
        "pgbouncer",
        "pool_timeout",
        "prepared_statement_cache_size",
        "socket_timeout",
        "statement_cache_size",
    }
)


def libpq_url(rest: str, known: Collection[str]) -> str:
    """Return the libpq URL for `rest`, the part after "://". `known` has the names of libpq's parameters.

    Raises `SettingsError` for any other parameter, because ignoring it could weaken TLS or select another table.
    """
    parts = _PARTS.fullmatch(rest)
    assert parts is not None
    location, query = parts.groups()
    parameters: list[str] = []
    for parameter in filter(None, query.split("&")):
        name, _, value = map(unquote, parameter.partition("="))
        if name == "ssl":
            if value.lower() not in _SSL_MODES:
                raise SettingsError(f"the database URL has an invalid value for ssl: use {', '.join(_SSL_MODES)}")
            # It goes first, so that an explicit sslmode overrides it.
            parameters.insert(0, f"sslmode={_SSL_MODES[value.lower()]}")
        elif name in known or name == "requiressl":
            parameters.append(parameter)
        elif name not in _IGNORED and (name, value) != ("schema", "public"):
            hint = "remove it and pass --table SCHEMA.TABLE" if name == "schema" else "remove it or use libpq's name"
            raise SettingsError(f"the database URL has the unsupported parameter {name[:40]!r}: {hint}")
    return f"postgresql://{location}{'?' if parameters else ''}{'&'.join(parameters)}"
