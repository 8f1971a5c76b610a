"""A Kafka broker for security tests, with its own CA and one listener per authentication method."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote

from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.local.dev_broker import DevBroker
from quorate.consensus import make_authority, make_node_certificate
from tests.serving import serving

USER, PASSWORD = "alice", 'pa=ss "w#rd\\ 1'
GUEST, GUEST_PASSWORD = "guest", "guest-secret"
KEY_PASSWORD = "key-secret"
LISTENERS = {"SCRAM": "SASL_SSL", "PLAIN": "SASL_SSL", "MUTUAL": "SSL", "OAUTH": "SASL_PLAINTEXT"}


def quoted(text: str) -> str:
    """Quote a value for a JAAS configuration line."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def write_properties(file: Path, properties: dict[str, str]) -> None:
    lines = [f"{name} = {value}".replace("\\", "\\\\") for name, value in properties.items()]
    file.write_text("\r\n".join(lines), encoding="utf-8-sig")


class SecuredKafka:
    """`plain`, `scram`, `mutual` and `token` return the client properties for each listener. `admin` is a superuser."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        make_authority(folder)
        server = make_node_certificate(folder, "127.0.0.1:1")
        client = make_node_certificate(folder, "127.0.0.1:2")
        pem = folder / "server.pem"
        pem.write_bytes(_pkcs8(server.key) + server.certificate.read_bytes())
        self._key = folder / "client.key"
        self._key.write_bytes(_pkcs8(client.key, KEY_PASSWORD))
        self._certificate, self.authority = client.certificate, folder / "ca.crt"
        login = "org.apache.kafka.common.security"
        users = f"user_{USER}={quoted(PASSWORD)} user_{GUEST}={quoted(GUEST_PASSWORD)}"
        self.broker = DevBroker(
            folder / "broker",
            listeners=LISTENERS,
            properties={
                "ssl.keystore.type": "PEM",
                "ssl.keystore.location": str(pem),
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": str(self.authority),
                "listener.name.mutual.ssl.client.auth": "required",
                "listener.name.scram.sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
                "listener.name.scram.scram-sha-256.sasl.jaas.config": f"{login}.scram.ScramLoginModule required;",
                "listener.name.scram.scram-sha-512.sasl.jaas.config": f"{login}.scram.ScramLoginModule required;",
                "listener.name.plain.sasl.enabled.mechanisms": "PLAIN",
                "listener.name.plain.plain.sasl.jaas.config": _escaped(
                    f"{login}.plain.PlainLoginModule required {users};"
                ),
                "listener.name.oauth.sasl.enabled.mechanisms": "OAUTHBEARER",
                "listener.name.oauth.oauthbearer.sasl.jaas.config": (
                    f'{login}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="broker";'
                ),
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": f"User:ANONYMOUS;User:{USER};User:CN=quorate node 127.0.0.1:2",
            },
        )

    def start(self) -> None:
        self.admin = AdminClient({"bootstrap.servers": self.broker.start(), "log_level": 0})
        for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):  # only one mechanism per request
            wanted = [
                UserScramCredentialUpsertion(user, ScramCredentialInfo(mechanism, 4096), password.encode())
                for user, password in ((USER, PASSWORD), (GUEST, GUEST_PASSWORD))
            ]
            for done in self.admin.alter_user_scram_credentials(wanted).values():
                done.result(20)
        # The broker applies the controller's changes later, but in order: once it lists this topic, it has the users.
        ensure_topics(self.broker.bootstrap, ["users-created"], timeout_s=20.0)

    def stop(self) -> None:
        self.broker.stop()

    def scram(self, user: str = USER, password: str = PASSWORD, bits: int = 512) -> dict[str, str]:
        return self._sasl("SCRAM", f"SCRAM-SHA-{bits}", user, password)

    def plain(self, user: str = USER, password: str = PASSWORD) -> dict[str, str]:
        return self._sasl("PLAIN", "PLAIN", user, password)

    def mutual(self) -> dict[str, str]:
        return {
            "bootstrap.servers": self.broker.address_of("MUTUAL"),
            "security.protocol": "SSL",
            "ssl.ca.location": str(self.authority),
            "ssl.certificate.location": str(self._certificate),
            "ssl.key.location": str(self._key),
            "ssl.key.password": KEY_PASSWORD,
        }

    def token(self, endpoint: str, secret: str = PASSWORD) -> dict[str, str]:
        return {
            "bootstrap.servers": self.broker.address_of("OAUTH"),
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "OAUTHBEARER",
            "sasl.oauthbearer.method": "oidc",
            "sasl.oauthbearer.client.id": USER,
            "sasl.oauthbearer.client.secret": secret,
            "sasl.oauthbearer.token.endpoint.url": endpoint,
        }

    def _sasl(self, listener: str, mechanism: str, user: str, password: str) -> dict[str, str]:
        return {
            "bootstrap.servers": self.broker.address_of(listener),
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": mechanism,
            "sasl.username": user,
            "sasl.password": password,
            "ssl.ca.location": str(self.authority),
        }


class TokenServer(BaseHTTPRequestHandler):
    """An OAuth token endpoint that gives `USER` an unsigned token, which the test broker accepts."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        known = base64.b64encode(f"{USER}:{quote(PASSWORD, safe='')}".encode()).decode()
        is_known = self.headers["authorization"] in (
            f"Basic {known}",
            f"Basic {base64.b64encode(f'{USER}:{PASSWORD}'.encode()).decode()}",
        )
        now = time.time()
        claims = ({"alg": "none"}, {"sub": USER, "iat": now, "exp": now + 60})
        parts = [base64.urlsafe_b64encode(json.dumps(each).encode()).rstrip(b"=").decode() for each in claims]
        answer = {"access_token": ".".join([*parts, ""]), "expires_in": 60} if is_known else {"error": "invalid_client"}
        body = json.dumps(answer).encode()
        self.send_response(200 if is_known else 401)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def token_endpoint() -> Iterator[str]:
    """Run a `TokenServer` and yield its URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), TokenServer) as server, serving(server):
        yield f"http://127.0.0.1:{server.server_port}/token"


def _pkcs8(key: Path, password: str = "") -> bytes:
    """Convert a key to PKCS #8, the only format that Java reads."""
    lock = BestAvailableEncryption(password.encode()) if password else NoEncryption()
    return load_pem_private_key(key.read_bytes(), None).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, lock)


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\")
