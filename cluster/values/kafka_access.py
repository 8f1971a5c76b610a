"""How Kafka is reached: the addresses of its brokers, and what a secured one wants to see. Each client of a node is made from it (pure).

A password is in here as text, because the client library wants it so. It is shown nowhere: neither by `repr` nor in a message that went
through `without_secrets`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

SECRET_ENDS = (".password", ".secret", ".passphrase", ".pem", ".config")
SECURITY_PREFIXES = ("security.", "sasl.", "ssl.")


@dataclass(frozen=True, slots=True, repr=False)
class KafkaAccess:
    """`addresses`: "host:port[,host:port]". `properties`: (name, value) each, as librdkafka names them. `str()` gives the addresses."""

    addresses: str
    properties: tuple[tuple[str, str], ...] = ()

    @classmethod
    def of(cls, kafka: KafkaAccess | str) -> KafkaAccess:
        """Programs written for 0.1 pass the addresses alone."""
        return cls(kafka) if isinstance(kafka, str) else kafka

    @classmethod
    def with_properties(cls, addresses: str, properties: Mapping[str, str]) -> Self:
        return cls(addresses, tuple(sorted(properties.items())))

    def client(self, own: Mapping[str, Any]) -> dict[str, Any]:
        """The settings of one client. `own`: what the caller needs; operators may change only what no promise rests on."""
        return {**own, **dict(self.properties), "bootstrap.servers": self.addresses}

    def get(self, name: str) -> str:
        """One property; "" when it is not set."""
        return dict(self.properties).get(name, "")

    @property
    def protocol(self) -> str:
        """PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL."""
        return self.get("security.protocol").upper() or "PLAINTEXT"

    @property
    def user(self) -> str:
        """Whom the broker sees, in words."""
        if self.protocol.startswith("SASL"):
            name = self.get("sasl.username") or self.get("sasl.oauthbearer.client.id")
            return f"the user {name!r}" if name else "this node's token"
        return "this node's certificate" if self.protocol == "SSL" else "an anonymous user"

    def without_secrets(self, text: str) -> str:
        for name, value in self.properties:
            if name.endswith(SECRET_ENDS) and value:
                text = text.replace(value, "***")
        return text

    def __str__(self) -> str:
        return self.addresses

    def __repr__(self) -> str:
        return (
            f"KafkaAccess({self.addresses!r}, with {', '.join(name for name, _ in self.properties) or 'no properties'})"
        )
