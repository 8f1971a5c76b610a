"""The handshake messages, and the rules that decide whether a connection becomes a link.

A *link* is an established connection between two Raft nodes, and each pair of nodes has at most one.

The dialing node sends a hello. The accepting node answers with a welcome, or with a refusal that gives a reason. The
dialing node then confirms the welcome. The accepting node keeps its existing link until the confirmation arrives, so a
handshake that loses a race or never finishes cannot disturb a working link.

If two nodes dial each other simultaneously, the one with the greater ID refuses the other's hello as *crossed*, and the
other abandons its own attempt. Neither starts to dial while its own welcome is unconfirmed, so exactly one of the two
connections becomes the link.
"""

from __future__ import annotations

import enum
from collections.abc import Collection
from dataclasses import asdict, dataclass
from operator import attrgetter
from typing import Any

from quorate.consensus.transport.certified_names import DNS_PREFIX, URI_PREFIX, identifies, remedy
from quorate.consensus.transport.frames import FrameError

PROTOCOL_MAX = 7  # Quorate 0.8; each release speaks the next one
PROTOCOL_MIN = PROTOCOL_MAX - 1  # a rolling upgrade starts from the previous release
FORMAT = 2  # the format of the journal, snapshots and entries; format 1 had no segments
NAME_CHARACTERS_MAX = 255
DETAIL_CHARACTERS_MAX = 300


class Reason(enum.Enum):
    """The reason why a connection failed or was refused. The value is sent to the peer."""

    SILENT = "silent"  # the peer did not complete the handshake in time
    RUBBISH = "rubbish"  # the peer sent invalid bytes or an unexpected message
    TOO_LONG = "too-long"
    ANOTHER_CLUSTER = "another-cluster"
    ANOTHER_NODE = "another-node"
    OWN_ID = "own-id"
    PROTOCOL = "protocol"
    FORMAT = "format"
    CERTIFICATE = "certificate"
    TLS_EXPECTED = "tls-expected"
    TLS_UNEXPECTED = "tls-unexpected"
    TOO_MANY = "too-many"
    UNREACHABLE = "unreachable"
    LOST = "lost"
    CROSSED = "crossed"  # both nodes dialed simultaneously, which is not an error


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """The description of a node that it sends in its hello or welcome."""

    cluster: str
    node: str
    protocol_min: int = PROTOCOL_MIN
    protocol_max: int = PROTOCOL_MAX
    format: int = FORMAT


@dataclass(frozen=True, slots=True, kw_only=True)
class Hello:
    """The dialing node's first message. In this message and in `Welcome`, `own` describes the sender."""

    own: Identity
    to: str  # the node that the sender intends to reach


@dataclass(frozen=True, slots=True, kw_only=True)
class Welcome:
    own: Identity
    protocol: int  # the protocol that both nodes use from now on


@dataclass(frozen=True, slots=True, kw_only=True)
class Confirm:
    """The dialing node's final message, which establishes the link."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    reason: Reason
    detail: str


HandshakeMessage = Hello | Welcome | Confirm | Refusal


def encode_handshake(message: HandshakeMessage) -> dict[str, Any]:
    match message:
        case Hello():
            return {"type": "hello", "to": message.to, **asdict(message.own)}
        case Welcome():
            return {"type": "welcome", "protocol": message.protocol, **asdict(message.own)}
        case Confirm():
            return {"type": "confirm"}
        case Refusal():
            return {"type": "refusal", "reason": message.reason.value, "sentence": message.detail}


def decode_handshake(message: dict[str, Any]) -> HandshakeMessage:
    """Decode a handshake message, or raise `FrameError`.

    Unknown fields are ignored for compatibility with newer versions. An unknown reason becomes `Reason.RUBBISH`.
    """
    match message["type"]:
        case "hello":
            return Hello(own=_identity_from_map(message), to=_text(message, "to"))
        case "welcome":
            return Welcome(own=_identity_from_map(message), protocol=_number(message, "protocol"))
        case "confirm":
            return Confirm()
        case "refusal":
            reason_text = _text(message, "reason")
            reason = next((reason for reason in Reason if reason.value == reason_text), Reason.RUBBISH)
            detail = _text(message, "sentence", DETAIL_CHARACTERS_MAX)
            return Refusal(reason=reason, detail="".join(c if c.isprintable() else "?" for c in detail))
        case other:
            raise FrameError(f"a message of type {other[:40]!r} arrived before the handshake was complete")


def answer_hello(hello: Hello, own: Identity, certified: Collection[str] | None) -> Welcome | Refusal:
    """Answer a hello. `certified` has the names in the dialing node's certificate, or is `None` without TLS."""
    dialer = hello.own
    if dialer.cluster != own.cluster:
        return _other_cluster(own, dialer)
    if dialer.node == own.node:
        return Refusal(
            reason=Reason.OWN_ID, detail=f"{own.node} is the id of this node: give each node its own --listen"
        )
    if hello.to != own.node:
        return Refusal(
            reason=Reason.ANOTHER_NODE,
            detail=f"this is node {own.node}, not {hello.to}: correct the address in --peers or --listen",
        )
    protocol = choose_protocol(dialer, own)
    if protocol is None or abs(dialer.format - own.format) > 1:
        return _other_version(own, dialer)
    return _certificate_refusal(dialer.node, certified) or Welcome(own=own, protocol=protocol)


def answer_welcome(welcome: Welcome, own: Identity, to: str, certified: Collection[str] | None) -> Confirm | Refusal:
    """Answer a welcome on the node that dialed `to`."""
    acceptor = welcome.own
    if acceptor.cluster != own.cluster:
        return _other_cluster(own, acceptor)
    if acceptor.node != to:
        return Refusal(
            reason=Reason.ANOTHER_NODE,
            detail=f"connected to {to}, but {acceptor.node} answered: correct the address in --peers or --listen",
        )
    if welcome.protocol != choose_protocol(acceptor, own) or abs(acceptor.format - own.format) > 1:
        return _other_version(own, acceptor)
    return _certificate_refusal(acceptor.node, certified) or Confirm()


def choose_protocol(one: Identity, other: Identity) -> int | None:
    """Return the newest protocol that both nodes speak, or `None` if there is none."""
    newest = min(one.protocol_max, other.protocol_max)
    return newest if newest >= max(one.protocol_min, other.protocol_min) else None


def _certificate_refusal(node: str, certified: Collection[str] | None) -> Refusal | None:
    """Return a refusal if TLS is in use and the peer's certificate does not name `node`, otherwise `None`."""
    if certified is None or identifies(certified, node):
        return None
    named = ", ".join(sorted(name.partition(":")[2] for name in certified if name.startswith((URI_PREFIX, DNS_PREFIX))))
    detail = f"the certificate of node {node} names {named[:NAME_CHARACTERS_MAX] or 'no node'}: {remedy(node)}"
    return Refusal(reason=Reason.CERTIFICATE, detail=detail[:DETAIL_CHARACTERS_MAX])


def _other_cluster(own: Identity, peer: Identity) -> Refusal:
    detail = f"node {own.node} belongs to cluster {own.cluster!r}, {peer.node} to {peer.cluster!r}"
    return Refusal(reason=Reason.ANOTHER_CLUSTER, detail=detail[:DETAIL_CHARACTERS_MAX])


def _other_version(own: Identity, peer: Identity) -> Refusal:
    if choose_protocol(own, peer) is None:
        old, new = sorted((own, peer), key=attrgetter("protocol_max"))
        detail = (
            f"{old.node} is too old to run beside {new.node} (link protocol {old.protocol_max}, but {new.protocol_min} "
            f"is needed): upgrade {old.node}. To skip a release, stop the whole cluster and upgrade all nodes"
        )
        return Refusal(reason=Reason.PROTOCOL, detail=detail[:DETAIL_CHARACTERS_MAX])
    detail = (
        f"node {own.node} has format {own.format}, {peer.node} has {peer.format}: only adjacent versions are "
        "compatible, so upgrade one version at a time"
    )
    return Refusal(reason=Reason.FORMAT, detail=detail[:DETAIL_CHARACTERS_MAX])


def _identity_from_map(message: dict[str, Any]) -> Identity:
    return Identity(
        cluster=_text(message, "cluster"),
        node=_text(message, "node"),
        protocol_min=_number(message, "protocol_min"),
        protocol_max=_number(message, "protocol_max"),
        format=_number(message, "format"),
    )


def _text(message: dict[str, Any], field: str, characters_max: int = NAME_CHARACTERS_MAX) -> str:
    value = message.get(field)
    if not isinstance(value, str) or not 0 < len(value) <= characters_max:
        raise FrameError(f"{message['type']} has no {field}: expected a string of 1 to {characters_max} characters")
    if not value.isprintable() and field != "sentence":
        raise FrameError(f"{message['type']} has a {field} with unprintable characters")
    return value


def _number(message: dict[str, Any], field: str) -> int:
    value = message.get(field)
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value < 65_536:
        raise FrameError(f"{message['type']} has no {field}: a number below 65536 was expected")
    return value
