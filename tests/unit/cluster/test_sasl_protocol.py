"""A login by Kafka's own protocol: the messages of RFC 7677, and what a wrong broker is told."""

from __future__ import annotations

import struct

import pytest

from quorate.cluster.kafka.sasl_protocol import log_in, read_authenticated, read_handshake
from quorate.cluster.values.errors import Refused

pytestmark = pytest.mark.unit

NONCE = "rOprNGfwEbeRWgbNEkqO"
CHALLENGE = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
PROOF = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
SIGNED = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="


def test_a_password_is_proved_and_never_sent() -> None:
    login = log_in("SCRAM-SHA-256", "user", "pencil", NONCE)
    assert next(login) == b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
    assert login.send(CHALLENGE) == PROOF
    with pytest.raises(StopIteration):
        login.send(SIGNED)


def test_a_broker_that_does_not_know_the_password_is_refused() -> None:
    login = log_in("SCRAM-SHA-256", "user", "pencil", NONCE)
    next(login)
    login.send(CHALLENGE)
    with pytest.raises(Refused, match="signature is invalid"):
        login.send(b"v=AAAA")


@pytest.mark.parametrize("challenge", [b"", b"r=other,s=QQ==,i=1", b"r=" + NONCE.encode() + b"x,s=QQ==,i=99999999"])
def test_an_answer_that_is_no_challenge_is_refused(challenge: bytes) -> None:
    login = log_in("SCRAM-SHA-256", "user", "pencil", NONCE)
    next(login)
    with pytest.raises(Refused, match="invalid SCRAM response"):
        login.send(challenge)


def test_plain_sends_both_at_once() -> None:
    assert list(log_in("PLAIN", "user", "pencil", "")) == [b"\0user\0pencil"]


def test_a_refusal_says_why() -> None:
    why = b"invalid credentials"
    answer = bytes(4) + struct.pack(">hh", 58, len(why)) + why + struct.pack(">i", 0)
    with pytest.raises(Refused, match="invalid credentials"):
        read_authenticated(answer)
    with pytest.raises(Refused, match="it supports: PLAIN"):
        read_handshake(bytes(4) + struct.pack(">hih", 33, 1, 5) + b"PLAIN")
