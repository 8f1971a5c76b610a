"""Explains why a TLS connection to a node fails, for a remote worker or a client.

gRPC aborts the process if a certificate lacks its key, so the files are validated here first. gRPC also reports a
failed handshake only as a closed socket, so the handshake is repeated with the `ssl` module to find the reason.
"""

from __future__ import annotations

import socket
import ssl
from pathlib import Path

from quorate.executor.errors import ExecutorError


def load_ssl_context(ca: Path | None, certificate: Path | None, key: Path | None) -> ssl.SSLContext:
    """Build a worker's TLS context from PEM files. Raises `ExecutorError` if they are unusable."""
    if (certificate is None) != (key is None):
        raise ExecutorError("a certificate and its private key must be specified together")
    if certificate is not None and ca is None:
        raise ExecutorError("a worker certificate also requires the cluster's ca.crt, which is used to verify the node")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    failure = f"cannot load the CA certificate {ca}"
    try:
        if ca is None:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        else:
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # ca.crt may hold only an intermediate CA
            context.load_verify_locations(ca)
        if certificate is not None:
            failure = f"cannot load the certificate {certificate} with the private key {key}"
            context.load_cert_chain(certificate, key, lambda: "")  # an empty password prevents a prompt
    except ssl.SSLError:
        raise ExecutorError(f"{failure}: expected PEM format without a password") from None
    except OSError as error:
        raise ExecutorError(f"{failure}: {error.strerror}") from None
    return context


def diagnose_tls(
    node: str, context: ssl.SSLContext, timeout_s: float, *, server_name: str | None, has_certificate: bool
) -> str | None:
    """Describe the TLS problem with `node` (`host:port`). Return `None` if there is none or it is unreachable."""
    host, _, port = node.rpartition(":")
    host = host.strip("[]")
    is_plain = context.verify_mode is ssl.CERT_NONE  # the worker has no CA certificate, so it does not use TLS
    try:
        with socket.create_connection((host, int(port)), timeout_s) as raw:
            try:
                connection = context.wrap_socket(raw, server_hostname=server_name or host)
            except ssl.SSLCertVerificationError as error:
                return f"the node's certificate could not be verified: {error.verify_message}"
            except (ssl.SSLEOFError, ssl.SSLZeroReturnError):  # a proxy whose node is down
                return None
            except ssl.SSLError as error:
                why = f"the node did not complete a TLS handshake ({error.reason}); check that it has certificates"
                return None if is_plain else why
            with connection:
                if is_plain:
                    return "the node requires TLS; specify the cluster's ca.crt"
                return None if _is_accepted(connection) else _rejection_reason(has_certificate=has_certificate)
    except (OSError, ValueError):
        return None


def _is_accepted(connection: ssl.SSLSocket) -> bool:
    """Return whether the node accepted the client, in which case it sends its HTTP/2 settings.

    In TLS 1.3, the client completes its handshake before the server verifies the client's certificate.
    """
    try:
        return bool(connection.recv(1))
    except TimeoutError:
        return True
    except OSError:  # includes TLS alerts
        return False


def _rejection_reason(*, has_certificate: bool) -> str:
    if has_certificate:
        return (
            "the node rejected the client certificate, which has expired or was issued by another certificate authority"
        )
    return "the node requires a client certificate; create one with `quorate certs worker` or your own issuer"
