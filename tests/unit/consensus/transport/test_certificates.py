"""Certificates: what `quorate certs` makes works, keys are private, and whatever is wrong with a file is a sentence that names it."""

from __future__ import annotations

import logging
import stat
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, NoEncryption, PrivateFormat

from quorate.consensus.errors import CertificateError
from quorate.consensus.transport.authority import make_authority, make_node_certificate, make_worker_certificate
from quorate.consensus.transport.certificates import certificate_end, certified_uris, load_certificate, tls_contexts
from quorate.consensus.transport.tls_files import TlsFiles
from quorate.consensus.transport.tls_identity import WARN_EVERY_S, TlsIdentity

NODE = "10.0.0.1:7000"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    make_authority(tmp_path)
    make_node_certificate(tmp_path, NODE)
    return tmp_path


def refusal(files: TlsFiles, node: str = NODE) -> str:
    with pytest.raises(CertificateError) as caught:
        tls_contexts(files, node)
    return str(caught.value)


@pytest.mark.parametrize(
    ("node", "host"),
    [
        (NODE, "10.0.0.1"),
        ("[fd00::1]:7000", "fd00::1"),
        ("node1.example:7000", "node1.example"),
        ("localhost:7000", "localhost"),
    ],
)
def test_what_is_made_names_the_node_and_its_host_and_can_be_used(tmp_path: Path, node: str, host: str) -> None:
    make_authority(tmp_path)
    made = make_node_certificate(tmp_path, node)
    certificate = load_certificate(made.certificate, "the certificate")
    assert certified_uris(certificate) == [f"quorate:{node}"]
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    hosts = names.get_values_for_type(x509.DNSName) + [str(one) for one in names.get_values_for_type(x509.IPAddress)]
    assert hosts == [host]
    tls_contexts(TlsFiles.of_node(tmp_path, node), node)


def test_keys_are_for_their_owner_alone(folder: Path) -> None:
    for path in (folder / "ca.key", TlsFiles.of_node(folder, NODE).key):
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert not list(folder.glob("*.new"))


def test_nothing_is_overwritten_unasked(folder: Path) -> None:
    before = {path: path.read_bytes() for path in folder.iterdir()}
    with pytest.raises(CertificateError, match="invalidates the certificates of all nodes"):
        make_authority(folder)
    with pytest.raises(CertificateError, match="--overwrite"):
        make_node_certificate(folder, NODE)
    assert {path: path.read_bytes() for path in folder.iterdir()} == before
    assert make_node_certificate(folder, NODE, overwrite=True).replaced
    tls_contexts(TlsFiles.of_node(folder, NODE), NODE)
    assert make_authority(folder, overwrite=True).replaced
    assert "would be refused by every peer" in refusal(TlsFiles.of_node(folder, NODE))


def test_no_authority_no_certificate(tmp_path: Path, folder: Path) -> None:
    with pytest.raises(CertificateError, match=r"ca\.crt.*cannot be read"):
        make_node_certificate(tmp_path / "empty", NODE)
    with pytest.raises(CertificateError, match="ASCII"):
        make_node_certificate(folder, "knöten:7000")
    (folder / "ca.key").write_bytes(TlsFiles.of_node(folder, NODE).key.read_bytes())
    with pytest.raises(CertificateError, match="is not the key of the authority"):
        make_node_certificate(folder, "10.0.0.2:7000")
    with pytest.raises(CertificateError, match="expected host:port"):
        make_node_certificate(folder, "10.0.0.2")


def test_each_trouble_with_a_file_is_named(folder: Path, tmp_path: Path) -> None:
    files = TlsFiles.of_node(folder, NODE)
    missing, rubbish = tmp_path / "missing", tmp_path / "rubbish"
    rubbish.write_bytes(b"-----BEGIN CERTIFICATE-----\nnonsense\n-----END CERTIFICATE-----\n")
    for part in ("ca", "certificate", "key"):
        said = refusal(replace(files, **{part: missing}))
        assert str(missing) in said
        assert "No such file" in said
        said = refusal(replace(files, **{part: rubbish}))
        assert str(rubbish) in said
        assert "PEM" in said
    assert "is not the key of" in refusal(replace(files, key=folder / "ca.key"))
    assert "does not name node 10.0.0.2:7000" in refusal(files, "10.0.0.2:7000")


def test_a_key_that_asks_for_a_password_is_refused_instead_of_asking(folder: Path) -> None:
    files = TlsFiles.of_node(folder, NODE)
    locked = ec.generate_private_key(ec.SECP256R1()).private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"secret")
    )
    files.key.write_bytes(locked)
    assert "is encrypted" in refusal(files)


def test_a_key_that_cannot_be_read_is_named(folder: Path) -> None:
    files = TlsFiles.of_node(folder, NODE)
    files.key.unlink()
    files.key.mkdir()  # root may read every file, but no directory
    said = refusal(files)
    assert str(files.key) in said
    assert "Is a directory" in said


def test_an_expired_certificate_is_refused_and_one_that_ends_soon_is_announced(
    folder: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files = TlsFiles.of_node(folder, NODE)
    make_node_certificate(folder, NODE, overwrite=True, days=-0.01)
    said = refusal(files)
    assert str(files.certificate) in said
    assert "expired on" in said
    caplog.set_level(logging.WARNING)
    make_node_certificate(folder, NODE, overwrite=True, days=20)
    identity = TlsIdentity(files, NODE, now=0.0)
    identity.check_files(WARN_EVERY_S / 2)
    assert caplog.text.count("certificate_expires_soon") == 1
    identity.check_files(WARN_EVERY_S)
    assert caplog.text.count("certificate_expires_soon") == 2


def test_a_node_certificate_does_not_outlive_its_authority(tmp_path: Path) -> None:
    authority = make_authority(tmp_path, days=100)
    assert make_node_certificate(tmp_path, NODE, days=900).expires == authority.expires
    make_authority(tmp_path, days=-0.01, overwrite=True)
    with pytest.raises(CertificateError, match="has expired"):
        make_node_certificate(tmp_path, "10.0.0.2:7000")


def test_a_node_cannot_sign_for_others(folder: Path, tmp_path: Path) -> None:
    """Were a stolen node key good for making members, each node could add them."""
    other = tmp_path / "other"
    other.mkdir()
    thief = TlsFiles.of_node(folder, NODE)
    (other / "ca.crt").write_bytes(thief.certificate.read_bytes())
    (other / "ca.key").write_bytes(thief.key.read_bytes())
    made = make_node_certificate(other, "10.0.0.9:7000")
    chain = made.certificate.read_bytes() + thief.certificate.read_bytes()
    made.certificate.write_bytes(chain)
    forged = TlsFiles(ca=folder / "ca.crt", certificate=made.certificate, key=made.key)
    assert "would be refused by every peer" in refusal(forged, "10.0.0.9:7000")


def test_a_worker_gets_a_certificate_that_makes_it_no_node(tmp_path: Path) -> None:
    make_authority(tmp_path)
    made = make_worker_certificate(tmp_path, NODE.replace(":", "-"))
    certificate = load_certificate(made.certificate, "the certificate")
    assert certified_uris(certificate) == ["quorate-worker:10.0.0.1-7000"]
    assert "does not name node" in refusal(TlsFiles.of_worker(tmp_path, NODE.replace(":", "-")))
    for name in ("", "a b", "../w1", NODE):
        with pytest.raises(CertificateError, match="not a valid worker name"):
            make_worker_certificate(tmp_path, name)


@pytest.mark.parametrize(
    ("root_days", "intermediate_days", "days", "file"),
    [([5], 200, 5, "ca.crt"), ([200], 7, 7, "tls.crt"), ([5, 200], 200, 20, "tls.crt")],
    ids=["root", "intermediate", "renewed root"],
)
def test_the_earliest_expiry_in_the_chain_is_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, root_days: list[int], intermediate_days: int, days: int, file: str
) -> None:
    now, node = datetime.now(UTC).replace(microsecond=0), "localhost:7000"
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("unrelated", "root", "intermediate", "leaf")}

    def issue(name: str, issuer: str, valid_days: int) -> bytes:
        names = (x509.Name.from_rfc4514_string(f"CN={one}") for one in (issuer, name))
        builder = x509.CertificateBuilder(*names, keys[name].public_key(), valid_days)
        builder = builder.not_valid_before(now - timedelta(1)).not_valid_after(now + timedelta(valid_days))
        builder = builder.add_extension(x509.BasicConstraints(name != "leaf", None), critical=True)
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        return builder.sign(keys[issuer], SHA256()).public_bytes(Encoding.PEM)

    roots = b"".join(issue("root", "root", each) for each in root_days)
    (tmp_path / "ca.crt").write_bytes(issue("unrelated", "unrelated", 1) + roots)
    (tmp_path / "tls.crt").write_bytes(
        issue("leaf", "intermediate", 20) + issue("intermediate", "root", intermediate_days)
    )
    (tmp_path / "tls.key").write_bytes(keys["leaf"].private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    files = TlsFiles.of_node(tmp_path, node)

    assert TlsIdentity(files, node, now=0.0).ends == certificate_end(files, node) == now + timedelta(days)
    assert f"certificate_expires_soon {tmp_path / file}" in caplog.text
    assert ("the CA" in caplog.text) == (days < 20)
