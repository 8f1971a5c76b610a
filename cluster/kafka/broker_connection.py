"""A connection to one broker for requests that the client library has no call for: in the clear, by TLS, and with a login (shell)."""

from __future__ import annotations

import secrets
import socket
import ssl
from contextlib import suppress
from pathlib import Path

from quorate.cluster.kafka.group_protocol import ANSWER_BYTES_MAX, LENGTH
from quorate.cluster.kafka.sasl_protocol import (
    MECHANISMS,
    ask_handshake,
    ask_to_authenticate,
    log_in,
    read_authenticated,
    read_handshake,
)
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.kafka_access import KafkaAccess

ANSWER_S = 3.0
# Only the library understands these: a key store, an engine, and keys that are given as text, which Python reads from files alone.
NOT_HERE = ("ssl.keystore.location", "ssl.engine.location", "ssl.providers", "ssl.certificate.pem", "ssl.key.pem")


def cannot_connect(access: KafkaAccess) -> str | None:
    """Which property only the client library can work with, if any."""
    if access.protocol.startswith("SASL") and access.get("sasl.mechanisms").upper() not in MECHANISMS:
        return f"sasl.mechanism {access.get('sasl.mechanisms') or 'GSSAPI'}"
    return next((name for name in NOT_HERE if "SSL" in access.protocol and access.get(name)), None)


class BrokerConnection:
    """It is asked one thing at a time. Raises `OSError`, and `Refused` when the login is."""

    def __init__(self, access: KafkaAccess, address: tuple[str, int]) -> None:
        self._socket = socket.create_connection(address, ANSWER_S)
        try:
            if "SSL" in access.protocol:
                self._socket = _tls(access).wrap_socket(self._socket, server_hostname=address[0])
            if access.protocol.startswith("SASL"):
                self._log_in(access)
        except BaseException:
            self._socket.close()
            raise

    def __enter__(self) -> BrokerConnection:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def ask(self, request: bytes) -> bytes:
        self._socket.sendall(LENGTH.pack(len(request)) + request)
        (length,) = LENGTH.unpack(self._read(LENGTH.size))
        if not 0 < length <= ANSWER_BYTES_MAX:
            raise RecordError(f"Kafka sent an invalid response length of {length} bytes")
        return self._read(length)

    def _log_in(self, access: KafkaAccess) -> None:
        mechanism = access.get("sasl.mechanisms").upper()
        read_handshake(self.ask(ask_handshake(mechanism)))
        login = log_in(mechanism, access.get("sasl.username"), access.get("sasl.password"), secrets.token_hex(16))
        message = next(login)
        with suppress(StopIteration):
            while True:
                message = login.send(read_authenticated(self.ask(ask_to_authenticate(message))))

    def _read(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            part = self._socket.recv(count - len(data))
            if not part:
                raise OSError("Kafka closed the connection")
            data += part
        return data


def _tls(access: KafkaAccess) -> ssl.SSLContext:
    """As the client library sets it up from the same properties."""
    authority = access.get("ssl.ca.location")
    is_folder = Path(authority).is_dir()
    context = ssl.create_default_context(
        cafile=authority if authority not in ("", "probe") and not is_folder else None,
        capath=authority if authority and is_folder else None,
        cadata=access.get("ssl.ca.pem") or None,
    )
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # newer Pythons refuse authorities that the library takes
    if access.get("ssl.endpoint.identification.algorithm") == "none":
        context.check_hostname = False
    if access.get("enable.ssl.certificate.verification") == "false":
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if certificate := access.get("ssl.certificate.location"):
        password = access.get("ssl.key.password")
        context.load_cert_chain(certificate, access.get("ssl.key.location") or None, lambda: password)
    return context
