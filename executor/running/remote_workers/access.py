"""Authentication between a node and its remote workers, with TLS certificates or a token.

Without certificates, traffic is unencrypted, so the node listens only on loopback unless `insecure` is set.
"""

from __future__ import annotations

import hmac
import os
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import grpc

from quorate.executor.errors import ExecutorError
from quorate.executor.running.remote_workers.renewed_credentials import RenewedCredentials
from quorate.executor.running.remote_workers.tls_diagnosis import diagnose_tls, load_ssl_context
from quorate.executor.values.text.reloaded_file import ReloadedFile

TOKEN_VARIABLE = "QUORATE_WORKERS_TOKEN"
TOKEN_CHARS_MIN = 16
_HEADER, _SCHEME = "authorization", "Bearer "


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """TLS certificates and an optional token with which a node and its remote workers authenticate each other.

    The worker verifies the node with `ca`. The node verifies the worker's token if it has one configured, and otherwise
    the worker's certificate. Without certificates, the connection is not encrypted.

    Attributes:
        ca: PEM file with the certificate of the cluster's certificate authority.
        certificate: PEM file with this side's certificate. A worker that uses a token does not need one.
        key: PEM file with the unencrypted private key of `certificate`.
        token: Shared secret that workers send to the node. See `read_token`.
        server_name: The name that the node's certificate must have. The default is the host that is connected to.
        token_file: File with one token per line, which is used instead of `token`. A node accepts any of them, and a
            worker sends the first. The file is read again when it changes. While it is unreadable or invalid, the
            previous tokens stay in use.

    Raises:
        ExecutorError: `token_file` is unreadable or invalid.
    """

    ca: Path | None = None
    certificate: Path | None = None
    key: Path | None = None
    token: str | None = field(default=None, repr=False)
    server_name: str | None = None
    token_file: Path | None = None
    _file: ReloadedFile[tuple[str, ...]] | None = field(default=None, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if self.token_file is not None:
            object.__setattr__(self, "_file", _open_token_file(self.token_file))

    def tokens(self) -> tuple[str, ...]:
        """Return the current tokens, of which a worker sends the first. The tuple is empty if none is configured."""
        if self._file is not None:
            return self._file.current()
        return () if self.token is None else (self.token,)

    def server(self) -> grpc.ServerCredentials | None:
        """Build the gRPC credentials for a node.

        Returns:
            The credentials, or `None` (no encryption) unless all three files are set.

        Raises:
            ExecutorError: A file is unreadable or invalid.
        """
        if self.certificate is None or self.key is None or self.ca is None:
            return None
        return RenewedCredentials(
            self.ca, self.certificate, self.key, requires_certificate=not self.tokens()
        ).credentials()

    def client(self) -> grpc.ChannelCredentials | None:
        """Build the gRPC credentials for a worker.

        Returns:
            The credentials, or `None` (no encryption) if `ca` is not set.

        Raises:
            ExecutorError: A file is unreadable or invalid, or `certificate` is set without `key` and `ca`.
        """
        # Validate the files first, because gRPC aborts the process on a bad key.
        load_ssl_context(self.ca, self.certificate, self.key)
        if self.ca is None:
            return None
        return grpc.ssl_channel_credentials(
            root_certificates=_read(self.ca),
            private_key=None if self.key is None else _read(self.key),
            certificate_chain=None if self.certificate is None else _read(self.certificate),
        )

    def options(self) -> tuple[tuple[str, str], ...]:
        """Return the options that a gRPC channel needs in addition to the credentials."""
        return () if self.server_name is None else (("grpc.ssl_target_name_override", self.server_name),)

    def contents(self) -> tuple[bytes, ...]:
        """Read the three files, so that a caller can detect a renewal.

        Returns:
            The contents of `ca`, `certificate` and `key`. A file that is not set or cannot be read gives empty bytes.
        """
        found = []
        for path in (self.ca, self.certificate, self.key):
            try:
                found.append(b"" if path is None else path.read_bytes())
            except OSError:
                found.append(b"")
        return tuple(found)

    def trouble_with(self, node: str, timeout_s: float = 5.0) -> str | None:
        """Diagnose a failed connection by attempting a TLS handshake with the node.

        Args:
            node: The node's `host:port`.
            timeout_s: How long to wait for each step of the handshake, in seconds.

        Returns:
            A description of the TLS problem, or `None` if TLS is not the cause or the node is unreachable.

        Raises:
            ExecutorError: A file is unreadable or invalid.
        """
        context = load_ssl_context(self.ca, self.certificate, self.key)
        return diagnose_tls(
            node, context, timeout_s, server_name=self.server_name, has_certificate=self.certificate is not None
        )

    def headers(self) -> tuple[tuple[str, str], ...]:
        """Return the gRPC metadata that carries the token, or an empty tuple if there is no token."""
        return ((_HEADER, _SCHEME + tokens[0]),) if (tokens := self.tokens()) else ()

    def lets_in(self, headers: Iterable[tuple[str, str | bytes]]) -> bool:
        """Verify the token of an incoming call.

        Args:
            headers: The call's gRPC metadata.

        Returns:
            `True` if the metadata contains one of the tokens, or if no token is configured.
        """
        tokens = self.tokens()
        if not tokens:
            return True
        presented = next((value for name, value in headers if name == _HEADER), "")
        text = presented.encode() if isinstance(presented, str) else presented
        return any(hmac.compare_digest(text, (_SCHEME + token).encode()) for token in tokens)


def read_token(file: Path | None) -> str | None:
    """Read the token for remote workers from a file or from the environment.

    Args:
        file: The file that contains the token, or `None` to read `$QUORATE_WORKERS_TOKEN`.

    Returns:
        The token without surrounding whitespace, or `None` if there is no file and the variable is not set. Of
        several tokens in a file, it is the first.

    Raises:
        ExecutorError: The file cannot be read, or the token is not at least 16 printable ASCII characters.
    """
    if file is not None:
        return _open_token_file(file).current()[0]
    found = os.environ.get(TOKEN_VARIABLE)
    return None if found is None else _valid_token(found, TOKEN_VARIABLE)


def _open_token_file(file: Path) -> ReloadedFile[tuple[str, ...]]:
    return ReloadedFile(file, partial(_parse_tokens, where=str(file)), ExecutorError)


def _parse_tokens(text: str, where: str) -> tuple[str, ...]:
    lines = [line for line in text.split("\n") if line.strip()]
    return tuple(_valid_token(line, where) for line in lines or [""])


def _valid_token(text: str, where: str) -> str:
    token = text.strip()
    if len(token) < TOKEN_CHARS_MIN or not token.isascii() or not token.isprintable():
        raise ExecutorError(
            f"the token in {where} is invalid: it needs at least {TOKEN_CHARS_MIN} printable ASCII characters; "
            "generate one with `openssl rand -hex 32`"
        )
    return token


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise ExecutorError(f"{path} cannot be read: {error.strerror}") from None
