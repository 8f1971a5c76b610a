"""Loads and validates a node's files for mutual TLS, so that problems are reported before it starts.

A node's certificate is signed by the cluster's own authority. OpenSSL does not check its names: `handshake.py` compares
them with the ID that the peer claims, by the rule in `certified_names.py`. Only TLS 1.3 is allowed, since both ends are
Quorate nodes.
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from quorate.consensus.errors import CertificateError
from quorate.consensus.transport.certified_names import certified_names, identifies, remedy
from quorate.consensus.transport.stream import Cipher
from quorate.consensus.transport.tls_files import TlsFiles


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsContexts:
    """A node's TLS contexts, for accepting peers and for dialing them."""

    server: ssl.SSLContext
    client: ssl.SSLContext


def tls_contexts(files: TlsFiles, node: str) -> TlsContexts:
    """Load and test the TLS files of `node`. Raise `CertificateError` with the problem and the affected file."""
    load_certificate(files.ca, "the CA certificate")
    certificate = load_certificate(files.certificate, f"the certificate of node {node}")
    _check_dates(files.certificate, certificate, datetime.now(UTC))
    if not identifies(certified_names(certified_uris(certificate), _names(certificate, x509.DNSName)), node):
        raise CertificateError(f"{files.certificate} does not name node {node}: {remedy(node)}")
    _check_key(files.key)
    contexts = TlsContexts(
        server=_context(files, ssl.PROTOCOL_TLS_SERVER), client=_context(files, ssl.PROTOCOL_TLS_CLIENT)
    )
    contexts.server.num_tickets = 0  # connections last for days, so TLS session resumption is not needed
    _test_handshake(contexts, files)
    return contexts


def certificate_end(files: TlsFiles, node: str) -> datetime:
    """Validate a node's TLS files and return the earliest expiry time of its certificate and the CAs above it.

    Args:
        files: The node's TLS files.
        node: The node's peer address, which the certificate must name.

    Raises:
        CertificateError: The files are missing, expired, inconsistent, or issued for another node.
    """
    tls_contexts(files, node)
    return earliest_expiry(files).at


def earliest_expiry(files: TlsFiles) -> Expiry:
    """Return the first expiry among the certificate and the CAs above it. Raises `CertificateError`."""
    others: dict[x509.Certificate, Path] = {}
    for path in (files.certificate, files.ca):
        with suppress(ValueError, x509.InvalidVersion):  # OpenSSL accepts some bundles that this parser does not
            others |= dict.fromkeys(x509.load_pem_x509_certificates(read(path, "a certificate file")), path)
    return chain_expiry(load_certificate(files.certificate, "the node's certificate"), files.certificate, others)


def load_certificate(path: Path, what: str) -> x509.Certificate:
    """Load a PEM certificate, or raise `CertificateError`. `what` describes the file in the message."""
    try:
        return x509.load_pem_x509_certificate(read(path, what))
    except ValueError as error:
        raise CertificateError(f"{path}, {what}, is not a certificate in PEM format: {_first_line(error)}") from None


def certified_uris(certificate: x509.Certificate) -> list[str]:
    return _names(certificate, x509.UniformResourceIdentifier)


def _names(certificate: x509.Certificate, kind: type[x509.DNSName | x509.UniformResourceIdentifier]) -> list[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    return names.get_values_for_type(kind)


def read(path: Path, what: str) -> bytes:
    """Read a file, or raise `CertificateError`. `what` describes the file in the message."""
    try:
        return path.read_bytes()
    except OSError as error:
        raise CertificateError(
            f"{path}, {what}, cannot be read: {error.strerror}; create these files with `quorate certs`, "
            "or provide ca.crt, tls.crt and tls.key from another issuer"
        ) from None


def _check_dates(path: Path, certificate: x509.Certificate, now: datetime) -> None:
    begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now >= ends:
        raise CertificateError(
            f"{path} expired on {ends:%Y-%m-%d %H:%M} UTC: renew it at its issuer, or with `quorate certs node`"
        )
    if now < begins:
        raise CertificateError(f"{path} is not valid before {begins:%Y-%m-%d %H:%M} UTC: check this machine's clock")


def _check_key(path: Path) -> None:
    try:
        load_pem_private_key(read(path, "the private key"), None)
    except TypeError:
        raise CertificateError(f"{path} is encrypted: a node needs a private key without a password") from None
    except ValueError as error:
        raise CertificateError(f"{path} is not a private key in PEM format: {_first_line(error)}") from None


def _context(files: TlsFiles, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.check_hostname = False  # the handshake checks the node ID instead
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # ca.crt may hold only an intermediate CA
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    try:
        context.load_cert_chain(files.certificate, files.key)
        context.load_verify_locations(files.ca)
    except (ssl.SSLError, OSError) as error:
        if isinstance(error, ssl.SSLError) and error.reason == "KEY_VALUES_MISMATCH":
            raise CertificateError(f"{files.key} is not the key of {files.certificate}") from None
        raise CertificateError(f"{files.certificate}, {files.key} and {files.ca} cannot be used: {error}") from None
    return context


def _test_handshake(contexts: TlsContexts, files: TlsFiles) -> None:
    """Run a handshake in memory to find problems that peers would reject, such as a wrong authority or key usage."""
    client, server = Cipher(contexts.client, is_server=False), Cipher(contexts.server, is_server=True)
    try:
        client.advance_handshake()
        server.decrypt(memoryview(client.to_send()))
        client.decrypt(memoryview(server.to_send()))
        server.decrypt(memoryview(client.to_send()))
    except ssl.SSLError as error:
        reason = error.verify_message if isinstance(error, ssl.SSLCertVerificationError) else error.reason
        raise CertificateError(
            f"{files.certificate} would be refused by every peer with {files.ca}: {reason}"
        ) from None


def _first_line(error: Exception) -> str:
    return (str(error).splitlines() or [type(error).__name__])[0]


class Expiry(NamedTuple):
    """The end of a chain's validity, whether a CA's certificate causes it, and the file that has the certificate."""

    at: datetime
    is_ca: bool
    file: Path


def chain_expiry(
    certificate: x509.Certificate, file: Path, others: Mapping[x509.Certificate, Path], *, is_ca: bool = False
) -> Expiry:
    """Return the expiry of the longest-lived chain from `certificate` through `others`.

    Some issuers let a certificate outlive its CA. While a CA is replaced, `others` has both its old and its new
    certificate. Those outside the chain do not count.
    """
    own = Expiry(certificate.not_valid_after_utc, is_ca, file)
    if _has_issued(certificate, certificate):
        return own
    rest = {other: path for other, path in others.items() if other != certificate}
    above = (chain_expiry(one, path, rest, is_ca=True) for one, path in rest.items() if _has_issued(one, certificate))
    return min(max(above, default=own), own, key=lambda expiry: expiry.at)  # if both end together, renew the CA first


def _has_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True
