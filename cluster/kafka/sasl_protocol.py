"""How a client logs in by Kafka's own protocol, with a password: PLAIN, and SCRAM by RFC 5802 (pure).

For the few requests that the client library has no call for. It answers the broker message by message; the password itself is sent by PLAIN
only.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Generator

from quorate.cluster.kafka.group_protocol import LENGTH, Words, request, text_of
from quorate.cluster.values.errors import Refused

HANDSHAKE, AUTHENTICATE = 17, 36
HASHES = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
MECHANISMS = ("PLAIN", *HASHES)
CHANNEL = base64.b64encode(b"n,,").decode()  # no binding to the TLS connection, as all of Kafka's clients
ITERATIONS_MAX = 1_000_000  # a second or so: a broker cannot keep us busy

Login = Generator[bytes, bytes, None]


def ask_handshake(mechanism: str) -> bytes:
    return request(HANDSHAKE, 1, text_of(mechanism))


def read_handshake(answer: bytes) -> None:
    """Raises `Refused`."""
    words = Words(answer)
    if words.int16():
        offered = ", ".join(words.text() for _ in range(words.int32()))
        raise Refused(f"the broker does not support this SASL mechanism; it supports: {offered or 'none'}")


def ask_to_authenticate(message: bytes) -> bytes:
    return request(AUTHENTICATE, 0, LENGTH.pack(len(message)) + message)


def read_authenticated(answer: bytes) -> bytes:
    """The broker's own message. Raises `Refused`."""
    words = Words(answer)
    error, why = words.int16(), words.text()
    if error:
        raise Refused(why or f"authentication failed (Kafka error {error})")
    return words.skip(max(0, words.int32()))


def log_in(mechanism: str, user: str, password: str, nonce: str) -> Login:
    """Yields what to send, and is sent what was answered. Raises `Refused` when the broker does not know the password either."""
    return _scram(HASHES[mechanism], user, password, nonce) if mechanism in HASHES else _plain(user, password)


def _plain(user: str, password: str) -> Login:
    yield b"\0".join((b"", user.encode(), password.encode()))


def _scram(name: str, user: str, password: str, nonce: str) -> Login:
    first = f"n={user.replace('=', '=3D').replace(',', '=2C')},r={nonce}"
    challenge = (yield f"n,,{first}".encode()).decode()
    fields = _fields(challenge)
    salt, iterations = base64.b64decode(fields.get("s", "")), fields.get("i", "")
    if not fields.get("r", "").startswith(nonce) or not iterations.isdecimal() or int(iterations) > ITERATIONS_MAX:
        raise Refused("the broker sent an invalid SCRAM response")
    salted = hashlib.pbkdf2_hmac(name, password.encode(), salt, int(iterations))
    client_key = hmac.digest(salted, b"Client Key", name)
    last = f"c={CHANNEL},r={fields['r']}"
    signed = f"{first},{challenge},{last}".encode()
    signature = hmac.digest(hashlib.new(name, client_key).digest(), signed, name)
    proof = bytes(one ^ other for one, other in zip(client_key, signature, strict=True))
    final = (yield f"{last},p={base64.b64encode(proof).decode()}".encode()).decode()
    expected = hmac.digest(hmac.digest(salted, b"Server Key", name), signed, name)
    if not hmac.compare_digest(base64.b64encode(expected), _fields(final).get("v", "").encode()):
        raise Refused("the broker's SCRAM signature is invalid: the server may not be the expected broker")


def _fields(message: str) -> dict[str, str]:
    return {part[:1]: part[2:] for part in message.split(",")}
