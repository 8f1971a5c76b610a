"""Certificates as cert-manager writes them work between nodes, and on the API and the submit port."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.server.guard import Guard
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import CertificateError, TlsFiles, make_authority, make_node_certificate
from quorate.consensus.transport.certificates import tls_contexts
from quorate.consensus.transport.handshake import Hello, Identity, Welcome, answer_hello
from quorate.consensus.transport.stream import Cipher
from quorate.executor.internal_api import Access, load_ssl_context

HOST = "quorate-0.quorate.shop.svc"
NODE, WILDCARD = f"{HOST}:7000", x509.DNSName("*.quorate.shop.svc")


@cache
def key_of(name: str) -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, 2048)


def signed(subject: str, issuer: str, extension: x509.ExtensionType) -> bytes:
    def name(text: str) -> x509.Name:
        return x509.Name.from_rfc4514_string(f"CN={text}") if text else x509.Name([])

    now, day = datetime.now(UTC), timedelta(days=1)
    builder = x509.CertificateBuilder(
        name(issuer), name(subject), key_of(subject).public_key(), x509.random_serial_number(), now - day, now + day
    )
    return builder.add_extension(extension, critical=True).sign(key_of(issuer), SHA256()).public_bytes(Encoding.PEM)


def secret(folder: Path, names: Sequence[x509.GeneralName], trusted: Sequence[str] = ("middle",)) -> TlsFiles:
    """Write a chain whose certificate has a PKCS#1 key, no subject and no extended key usage."""
    is_ca = x509.BasicConstraints(ca=True, path_length=None)
    issuers = {"root": "root", "middle": "root", "other": "other"}
    authorities = {name: signed(name, issuer, is_ca) for name, issuer in issuers.items()}
    (folder / "ca.crt").write_bytes(b"".join(authorities[name] for name in trusted))
    (folder / "tls.crt").write_bytes(signed("", "middle", x509.SubjectAlternativeName(names)) + authorities["middle"])
    key = key_of("").private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    (folder / "tls.key").write_bytes(key)
    return TlsFiles.of_node(folder, NODE)


def is_welcome(files: TlsFiles, node: str) -> bool:
    """Return whether a peer welcomes the owner of the files as `node`."""
    contexts = tls_contexts(files, NODE)
    client, server = Cipher(contexts.client, is_server=False), Cipher(contexts.server, is_server=True)
    client.advance_handshake()
    for sender, receiver in ((client, server), (server, client), (client, server)):
        receiver.decrypt(memoryview(sender.to_send()))
    hello = Hello(own=Identity(cluster="c", node=node), to="peer:1")
    return isinstance(answer_hello(hello, Identity(cluster="c", node="peer:1"), server.certified()), Welcome)


def test_a_wildcard_identifies_the_nodes_one_label_below_it(tmp_path: Path) -> None:
    files = secret(tmp_path, [WILDCARD, x509.DNSName("*.0.0.1"), x509.UniformResourceIdentifier("spiffe://shop/q")])
    assert is_welcome(files, "Quorate-2.quorate.shop.svc:7000")
    for other in ("quorate.shop.svc:7000", f"a.{NODE}", "quorate-0.quorate.test.svc:7000", "10.0.0.1:7000"):
        assert not is_welcome(files, other)


def test_a_quorate_uri_overrides_the_dns_names(tmp_path: Path) -> None:
    files = secret(tmp_path, [WILDCARD, x509.UniformResourceIdentifier(f"quorate:{NODE}")])
    assert is_welcome(files, NODE)
    assert not is_welcome(files, f"{HOST}:7100")
    with pytest.raises(CertificateError, match="does not name node"):
        tls_contexts(secret(tmp_path, [WILDCARD, x509.UniformResourceIdentifier("quorate-worker:w1")]), NODE)


def test_quorate_certs_keeps_its_own_file_names_which_take_precedence(tmp_path: Path) -> None:
    secret(tmp_path, [WILDCARD])
    make_authority(tmp_path, overwrite=True)
    made = make_node_certificate(tmp_path, NODE)
    assert made.certificate == TlsFiles.of_node(tmp_path, NODE).certificate == tmp_path / f"node-{HOST}-7000.crt"


@pytest.mark.parametrize("trusted", [["middle"], ["root"], ["other", "middle"]], ids="+".join)
def test_the_api_and_the_submit_port_accept_the_certificate_from_both_sides(tmp_path: Path, trusted: list[str]) -> None:
    files, (port, submit_port) = secret(tmp_path, [WILDCARD], trusted), free_ports(2)
    guard = Guard.of(NodeSettings(listen=NODE, api=f"{HOST}:7001", data_dir=tmp_path, tls_dir=tmp_path))
    server = ApiServer(object(), f"127.0.0.1:{port}", guard=guard, submits_at=(f"127.0.0.1:{submit_port}", 0))  # type: ignore[arg-type]
    server.start()

    def check_health() -> object:
        credentials = Access(ca=files.ca, certificate=files.certificate, key=files.key).client()
        assert credentials is not None
        with grpc.secure_channel(
            f"127.0.0.1:{port}", credentials, [("grpc.ssl_target_name_override", HOST)]
        ) as channel:
            return channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=30)

    try:
        assert check_health() == b"\x08\x01"
        context = load_ssl_context(files.ca, files.certificate, files.key)
        with context.wrap_socket(socket.create_connection(("127.0.0.1", submit_port)), server_hostname=HOST) as link:
            assert link.recv(1)
        files.ca.write_bytes(signed("other", "other", x509.BasicConstraints(ca=True, path_length=None)))
        with pytest.raises(grpc.RpcError):
            check_health()
    finally:
        server.stop(0)
