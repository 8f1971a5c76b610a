"""A server TLS context that is reloaded when its certificate files change."""

from __future__ import annotations

import logging
import ssl

from quorate.consensus import TlsFiles

_log = logging.getLogger(__name__)


class ReloadingTlsContext:
    """Provides the TLS context, and keeps the old certificate if the new files cannot be used."""

    def __init__(self, files: TlsFiles, *, needs_client_certificate: bool = False) -> None:
        self._files = files
        self._needs_client_certificate = needs_client_certificate
        self._contents = files.contents()
        self._context = self._load()

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection."""
        try:
            contents = self._files.contents()
            if contents != self._contents:
                self._contents, self._context = contents, self._load()
        except (OSError, ssl.SSLError) as error:
            _log.warning("certificate_not_renewed: %s; still using the old certificate", error)
        return self._context

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(self._files.certificate, self._files.key)
        if self._needs_client_certificate:
            context.verify_mode = ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # ca.crt may hold only an intermediate CA
            context.load_verify_locations(self._files.ca)
        return context
