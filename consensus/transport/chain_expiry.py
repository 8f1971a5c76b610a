"""Finds the first certificate to expire in a node's chain. Some issuers let a certificate outlive its CA."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm


class Expiry(NamedTuple):
    """The end of a chain's validity, whether a CA's certificate causes it, and the file that has the certificate."""

    at: datetime
    is_ca: bool
    file: Path


def chain_expiry(
    certificate: x509.Certificate, file: Path, others: Mapping[x509.Certificate, Path], *, is_ca: bool = False
) -> Expiry:
    """Return the expiry of the longest-lived chain from `certificate` through `others`.

    While a CA is replaced, `others` has both its old and its new certificate. Those outside the chain do not count.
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
