"""A server TLS context that is reloaded when its certificate files change (shell)."""

from __future__ import annotations

import logging
import ssl

from quorate.consensus import TlsFiles

_log = logging.getLogger(__name__)


class RenewedContext:
    """Keeps the old certificate if the new files cannot be used. `asks` makes client certificates mandatory."""

    def __init__(self, files: TlsFiles, *, asks: bool = False) -> None:
        self._files, self._asks, self._seen = files, asks, files.contents()
        self._context = self._made()

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection."""
        try:
            seen = self._files.contents()
            if seen != self._seen:
                self._seen, self._context = seen, self._made()
        except (OSError, ssl.SSLError) as error:
            _log.warning("certificate_not_renewed: %s; still using the old certificate", error)
        return self._context

    def _made(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(self._files.certificate, self._files.key)
        if self._asks:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(self._files.ca)
        return context
