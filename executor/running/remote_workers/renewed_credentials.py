"""TLS credentials for a gRPC server that are reloaded when their files change.

gRPC asks for them on each new connection. If the files are unusable, for example while they are being replaced one by
one, the previous credentials stay in use.
"""

from __future__ import annotations

import logging
import threading
from pathlib import Path

import grpc

from quorate.executor.errors import ExecutorError
from quorate.executor.running.remote_workers.tls_diagnosis import load_ssl_context

_log = logging.getLogger(__name__)


class RenewedCredentials:
    """Reloadable server credentials. With `requires_certificate`, clients must present one that is signed by `ca`.

    The constructor raises `ExecutorError` if the files are unusable.
    """

    def __init__(self, ca: Path, certificate: Path, key: Path, *, requires_certificate: bool) -> None:
        self._files = (ca, certificate, key)
        self._requires_certificate = requires_certificate
        self._certificate_file = certificate
        self._lock = threading.Lock()
        self._last_contents = self._contents()
        self._initial = self._configuration()

    def credentials(self) -> grpc.ServerCredentials:
        return grpc.dynamic_ssl_server_credentials(
            self._initial,
            self._reload,  # type: ignore[arg-type]  # its stubs do not know that it may return None
            require_client_authentication=self._requires_certificate,
        )

    def _reload(self) -> grpc.ServerCertificateConfiguration | None:
        """Return the new configuration, or `None` to keep the current one. Called on gRPC's threads."""
        with self._lock:
            try:
                contents = self._contents()
                if contents == self._last_contents:
                    return None
                self._last_contents = contents
                renewed = self._configuration()
            except ExecutorError as error:
                _log.warning("certificate_not_renewed: %s; the previous certificate stays in use", error)
                return None
        _log.info("certificate_renewed %s", self._certificate_file)
        return renewed

    def _configuration(self) -> grpc.ServerCertificateConfiguration:
        """Build a configuration from validated contents only, because gRPC aborts the process on a mismatched key."""
        ca, certificate, key = self._last_contents
        load_ssl_context(*self._files)  # raises if the files are invalid
        # The validation read the files again, so it applies to `_last_contents` only if they are unchanged.
        if self._contents() != self._last_contents:
            raise ExecutorError(f"{self._certificate_file} is being replaced")
        return grpc.ssl_server_certificate_configuration(
            [(key, certificate)], ca if self._requires_certificate else None
        )

    def _contents(self) -> tuple[bytes, ...]:
        try:
            return tuple(path.read_bytes() for path in self._files)
        except OSError as error:
            raise ExecutorError(f"{error.filename} cannot be read: {error.strerror}") from None
