"""A `DATABASE_URL` that was written for asyncpg or Prisma means the same to libpq, or is refused."""

from __future__ import annotations

import pytest

from quorate.cluster.outbox.postgres_url import libpq_url
from quorate.cluster.values.errors import SettingsError

KNOWN = {"host", "sslmode", "options"}


@pytest.mark.parametrize(
    ("given", "converted"),
    [
        ("me@db/shop", "me@db/shop"),
        ("me@db/shop?ssl=require", "me@db/shop?sslmode=require"),
        ("me@db/shop?ssl=True", "me@db/shop?sslmode=require"),
        ("me@db/shop?sslmode=verify-full&ssl=true", "me@db/shop?sslmode=require&sslmode=verify-full"),
        ("me@db/shop?pgbouncer=true&connection_limit=1&schema=public", "me@db/shop"),
        ("me:a?b=c@db/shop?pgbouncer=true&options=-c%20x%3D1", "me:a?b=c@db/shop?options=-c%20x%3D1"),
        ("/shop?host=/run/pg@1", "/shop?host=/run/pg@1"),
    ],
)
def test_parameters_of_other_libraries_are_converted(given: str, converted: str) -> None:
    assert libpq_url(given, KNOWN) == f"postgresql://{converted}"


@pytest.mark.parametrize(
    ("query", "message"),
    [("ssl=secret", "invalid value for ssl"), ("sslaccept=secret", "'sslaccept'"), ("schema=secret", "--table")],
)
def test_any_other_parameter_is_refused_without_its_value(query: str, message: str) -> None:
    with pytest.raises(SettingsError, match=message) as refused:
        libpq_url(f"me:secret@db/shop?{query}", KNOWN)
    assert "secret" not in str(refused.value)
