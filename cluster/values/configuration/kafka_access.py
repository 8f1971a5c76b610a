"""The broker addresses and client properties from which all of a node's Kafka clients are created.

Passwords are held as plain text, because the client library requires it. They appear neither in `repr` nor in messages
that have passed through `without_secrets`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Self

# Properties whose names end like this hold secrets.
SECRET_ENDS = (".password", ".secret", ".passphrase", ".pem", ".config")
REMOVE_QUOTES = "remove the quotes, which count as part of the value"
TOKEN_FUNCTION = "sasl.oauthbearer.token.function"  # Quorate's own property; see `token_function.py`
# A client gives up a silent broker only when a request times out, by default after a minute. Kafka fails over in 9 s.
DEFAULTS = {"socket.timeout.ms": 10_000}


def is_quoted(value: str) -> bool:
    """Return whether a value is enclosed in quotes. That is usually a mistake, but a password may really have them."""
    return len(value) > 1 and value[0] == value[-1] and value[0] in "\"'"


class RotatingProperties(dict[str, str]):
    """A node's properties, whose credentials `rotation.py` updates in place.

    `read_again` returns a copy with the credentials that the files hold now. It raises `SettingsError`.
    """

    def __init__(self, properties: Mapping[str, str], read_again: Callable[[], dict[str, str]]) -> None:
        super().__init__(properties)
        self.read_again = read_again


@dataclass(frozen=True, slots=True, repr=False)
class KafkaAccess:
    """Comma-separated `host:port` addresses, and properties under librdkafka's names. `str()` returns the addresses.

    With `rotating`, clients get its current values instead of `properties`.
    """

    addresses: str
    properties: tuple[tuple[str, str], ...] = ()
    rotating: RotatingProperties | None = field(default=None, compare=False)

    @classmethod
    def of(cls, kafka: KafkaAccess | str) -> KafkaAccess:
        """Accept plain addresses too, as for a local broker, which needs no properties."""
        return cls(kafka) if isinstance(kafka, str) else kafka

    @classmethod
    def with_properties(cls, addresses: str, properties: Mapping[str, str]) -> Self:
        rotating = properties if isinstance(properties, RotatingProperties) else None
        return cls(addresses, tuple(sorted(properties.items())), rotating)

    def client(self, own: Mapping[str, Any]) -> dict[str, Any]:
        """Return one client's configuration. `own` has the caller's settings, which `properties` override.

        `kafka_properties.py` has already refused any property that could break a delivery guarantee.
        """
        return {**DEFAULTS, **own, **self._current(), "bootstrap.servers": self.addresses}

    def consumer(self, own: Mapping[str, Any]) -> dict[str, Any]:
        """Return one consumer's configuration.

        The group protocol is pinned because librdkafka plans a new default, which rejects `session.timeout.ms`.

        A consumer that asks for end-of-partition events reads from the leader, whatever `client.rack` says. A follower
        learns late where a partition ends, so a search would miss the newest records and still count as complete.
        """
        settings = self.client({**own, "group.protocol": "classic"})
        if own.get("enable.partition.eof"):
            settings.pop("client.rack", None)
        return settings

    def get(self, name: str) -> str:
        """Return a property, or "" if it is not set."""
        return self._current().get(name, "")

    def _current(self) -> dict[str, str]:
        return dict(self.rotating or self.properties)

    @property
    def protocol(self) -> str:
        """PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL."""
        return self.get("security.protocol").upper() or "PLAINTEXT"

    @property
    def user(self) -> str:
        """A description of the identity that the broker sees, for error messages."""
        if self.protocol.startswith("SASL"):
            name = self.get("sasl.username") or self.get("sasl.oauthbearer.client.id")
            return f"the user {name!r}" if name else "this node's token"
        return "this node's certificate" if self.protocol == "SSL" else "an anonymous user"

    def without_secrets(self, text: str) -> str:
        """Return `text` with the values of secret properties masked."""
        for name, value in (*self._current().items(), *self.properties):
            if name.endswith(SECRET_ENDS) and value:
                text = text.replace(value, "***")
        return text

    def __str__(self) -> str:
        return self.addresses

    def __repr__(self) -> str:
        return (
            f"KafkaAccess({self.addresses!r}, with {', '.join(name for name, _ in self.properties) or 'no properties'})"
        )
