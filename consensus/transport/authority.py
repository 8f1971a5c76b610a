"""Creates the cluster's certificate authority and the certificates for mutual TLS, in one directory.

`ca.key` can create members, so it must not be copied to the nodes. The keys use ECDSA on P-256, whose handshakes are
ten times cheaper than RSA's.
"""

from __future__ import annotations

import ipaddress
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from quorate.consensus.errors import CertificateError
from quorate.consensus.transport.certificates import load_certificate, read
from quorate.consensus.transport.certified_names import URI_PREFIX, WORKER_URI_PREFIX
from quorate.consensus.transport.resolver import split_address
from quorate.consensus.transport.tls_files import TlsFiles

CA_DAYS = 3650
NODE_DAYS = 825  # a common upper limit for TLS certificates, and long enough that renewals are rare
BACKDATED = timedelta(hours=1)  # allows for clock skew between nodes
COMMON_NAME_LETTERS_MAX = 64  # the limit in X.509
HOST_NAME = re.compile(r"(\*\.)?[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)


@dataclass(frozen=True, slots=True, kw_only=True)
class MadeCertificate:
    """A newly written certificate and its private key.

    Attributes:
        certificate: The path of the certificate.
        key: The path of the private key.
        expires: The expiry time, in UTC.
        replaced: Whether existing files were overwritten.
    """

    certificate: Path
    key: Path
    expires: datetime
    replaced: bool


def make_authority(directory: Path, *, overwrite: bool = False, days: float = CA_DAYS) -> MadeCertificate:
    """Create the cluster's certificate authority (CA) as `ca.crt` and `ca.key`.

    Anyone who has `ca.key` can create member certificates, so do not copy it to the nodes.

    Args:
        directory: Where to write the files. It is created if needed.
        overwrite: Replace an existing CA, which invalidates every certificate that it signed.
        days: The validity period.

    Returns:
        The paths and expiry time of the new certificate.

    Raises:
        CertificateError: The files cannot be written, or exist without `overwrite`.
    """
    certificate_path, key_path = directory / "ca.crt", directory / "ca.key"
    replaced = _check_absent(
        (certificate_path, key_path), overwrite, "replacing it invalidates the certificates of all nodes"
    )
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "quorate authority")])
    now = datetime.now(UTC)
    certificate = (
        _builder(name, name, key, now, now + timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(signs_certificates=True), critical=True)
        .sign(key, hashes.SHA256())
    )
    return _write_pair(certificate_path, certificate, key_path, key, replaced=replaced)


def make_node_certificate(
    directory: Path, node: str, *, hosts: Sequence[str] = (), overwrite: bool = False, days: float = NODE_DAYS
) -> MadeCertificate:
    """Create a node's certificate and private key, signed by the cluster's certificate authority (CA).

    Args:
        directory: The directory that contains the CA. The new files are written there.
        node: The node's peer address, as `host:port`.
        hosts: Additional DNS names and IP addresses (subject alternative names) by which clients reach the node. If
            there are none, a renewed certificate keeps those of the certificate that it replaces.
        overwrite: Replace existing files.
        days: The validity period, which ends no later than the CA certificate's.

    Returns:
        The paths and expiry time of the new certificate.

    Raises:
        CertificateError: A name is invalid, the CA is missing or expired, or the files cannot be written or exist
            without `overwrite`.
    """
    try:
        host, _ = split_address(node)
    except ValueError as error:
        raise CertificateError(str(error)) from None
    files = TlsFiles.issued_for_node(directory, node)
    purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    names = [*_names(node, host), *(map(_alternative_name, hosts) if hosts else _certified_hosts(files.certificate))]
    return _make_signed(files, f"node {node}", list(dict.fromkeys(names)), purposes, overwrite=overwrite, days=days)


def make_worker_certificate(
    directory: Path, worker: str, *, overwrite: bool = False, days: float = NODE_DAYS
) -> MadeCertificate:
    """Create a remote worker's certificate and private key. The certificate cannot be used to join as a node.

    Args:
        directory: The directory that contains the certificate authority (CA). The new files are written there.
        worker: The worker's name, made of ASCII letters, digits, `.`, `_` and `-`.
        overwrite: Replace existing files.
        days: The validity period, which ends no later than the CA certificate's.

    Returns:
        The paths and expiry time of the new certificate.

    Raises:
        CertificateError: The name is invalid, the CA is missing or expired, or the files cannot be written or exist
            without `overwrite`.
    """
    if not worker or not worker.isascii() or not all(each.isalnum() or each in "._-" for each in worker):
        raise CertificateError(f"{worker!r} is not a valid worker name: use letters, digits, '.', '_' and '-'")
    files = TlsFiles.of_worker(directory, worker)
    names = [x509.UniformResourceIdentifier(WORKER_URI_PREFIX + worker)]
    purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]
    return _make_signed(files, f"worker {worker}", names, purposes, overwrite=overwrite, days=days)


def _make_signed(
    files: TlsFiles,
    who: str,
    names: Sequence[x509.GeneralName],
    purposes: Sequence[x509.ObjectIdentifier],
    *,
    overwrite: bool,
    days: float,
) -> MadeCertificate:
    """Create a key and a certificate signed by the CA, and write both. `who` describes their owner."""
    replaced = _check_absent((files.certificate, files.key), overwrite, f"it is the identity of {who}")
    authority = load_certificate(files.ca, "the CA certificate")
    authority_key = _load_key(files.ca.with_suffix(".key"), authority)
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.now(UTC)
    ends = min(now + timedelta(days=days), authority.not_valid_after_utc)
    if authority.not_valid_after_utc <= now:
        raise CertificateError(f"{files.ca} has expired: create a new certificate authority with `quorate certs ca`")
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"quorate {who}"[:COMMON_NAME_LETTERS_MAX])])
    certificate = (
        _builder(name, authority.subject, key, now, ends, authority_key)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .sign(authority_key, hashes.SHA256())
    )
    return _write_pair(files.certificate, certificate, files.key, key, replaced=replaced)


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    now: datetime,
    ends: datetime,
    issuer_key: ec.EllipticCurvePrivateKey | None = None,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(ends)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key((issuer_key or key).public_key()), critical=False
        )
    )


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def _names(node: str, host: str) -> list[x509.GeneralName]:
    """Return the names that every node certificate has: the URI with the node's address, and its host."""
    try:
        return [x509.UniformResourceIdentifier(URI_PREFIX + node), _host_name(host)]
    except ValueError:
        raise CertificateError(f"{host!r} is not a valid host name: use ASCII characters") from None


def _host_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _alternative_name(host: str) -> x509.GeneralName:
    """Validate an additional host name or IP address, and return it as a subject alternative name."""
    if not HOST_NAME.fullmatch(host):
        try:
            ipaddress.ip_address(host)
        except ValueError:
            raise CertificateError(
                f"{host!r} is not a host name or an IP address: give one name, in ASCII and without a port"
            ) from None
    return _host_name(host)


def _certified_hosts(path: Path) -> list[x509.GeneralName]:
    """Return the DNS names and IP addresses in a certificate, or none if it is missing or damaged."""
    try:
        extensions = load_certificate(path, "the old certificate").extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (CertificateError, x509.ExtensionNotFound):
        return []
    return [name for name in names if isinstance(name, x509.DNSName | x509.IPAddress)]


def _load_key(path: Path, authority: x509.Certificate) -> ec.EllipticCurvePrivateKey:
    try:
        key = load_pem_private_key(read(path, "the CA private key"), None)
    except (ValueError, TypeError):
        raise CertificateError(f"{path} is not an unencrypted private key in PEM format") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != authority.public_key():
        raise CertificateError(f"{path} is not the key of the authority in {path.with_suffix('.crt')}")
    return key


def _check_absent(paths: tuple[Path, ...], overwrite: bool, warning: str) -> bool:
    """Return whether any of the files exists. If so, raise `CertificateError` unless `overwrite` is set."""
    existing = [path for path in paths if path.exists()]
    if existing and not overwrite:
        raise CertificateError(f"{existing[0]} exists and {warning}: pass --overwrite to replace it anyway")
    return bool(existing)


def _write_pair(
    path: Path, certificate: x509.Certificate, key_path: Path, key: ec.EllipticCurvePrivateKey, *, replaced: bool
) -> MadeCertificate:
    key_bytes = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        _write(key_path, key_bytes, 0o600)
        _write(path, certificate.public_bytes(Encoding.PEM), 0o644)
    except OSError as error:
        raise CertificateError(f"{error.filename or key_path} cannot be written: {error.strerror}") from None
    return MadeCertificate(certificate=path, key=key_path, expires=certificate.not_valid_after_utc, replaced=replaced)


def _write(path: Path, data: bytes, mode: int) -> None:
    """Write a file atomically, with the given permissions from the moment it is created."""
    fresh = path.with_name(path.name + ".new")
    fresh.unlink(missing_ok=True)
    descriptor = os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    os.replace(fresh, path)
