"""Names the files for mutual TLS. It does not import the X.509 parser, which a node without TLS never needs."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsFiles:
    """The paths of the PEM files that a node or worker needs for mutual TLS.

    Attributes:
        ca: The certificate of the cluster's certificate authority.
        certificate: The node's or worker's certificate.
        key: Its unencrypted private key.
    """

    ca: Path
    certificate: Path
    key: Path

    @classmethod
    def of_node(cls, directory: Path, node: str) -> TlsFiles:
        """Return a node's files: those named by `quorate certs` or, if only that exists, `tls.crt` with `tls.key`.

        Args:
            directory: The certificate directory.
            node: The node's peer address, as `host:port`.
        """
        own, shared = cls.issued_for_node(directory, node), cls._named(directory, "tls")
        return shared if not os.path.exists(own.certificate) and os.path.exists(shared.certificate) else own

    @classmethod
    def issued_for_node(cls, directory: Path, node: str) -> TlsFiles:
        """Return the paths that `quorate certs` uses for a node.

        Args:
            directory: The certificate directory.
            node: The node's peer address, as `host:port`.
        """
        return cls._named(directory, "node-" + node.replace("[", "").replace("]", "").replace(":", "-"))

    @classmethod
    def of_worker(cls, directory: Path, worker: str) -> TlsFiles:
        """Return the paths that `quorate certs` uses for a remote worker.

        Args:
            directory: The certificate directory.
            worker: The worker's name.
        """
        return cls._named(directory, f"worker-{worker}")

    def contents(self) -> tuple[bytes, ...]:
        """Return the contents of the CA certificate, the certificate and the key, in that order.

        Raises:
            OSError: A file cannot be read.
        """
        return tuple(path.read_bytes() for path in (self.ca, self.certificate, self.key))

    @classmethod
    def _named(cls, directory: Path, name: str) -> TlsFiles:
        return cls(ca=directory / "ca.crt", certificate=directory / f"{name}.crt", key=directory / f"{name}.key")
