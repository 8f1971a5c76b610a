"""Notices that the files with a node's Kafka credentials have changed, and adopts the new ones once Kafka accepts them.

A file may change before the brokers know the new password. Open connections still work then, so the node keeps its
clients until a login with the new credentials has succeeded. Every part that keeps a client then replaces it.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.access.problems import SLOW_FORGOTTEN_S, Action, KafkaProblems
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import SettingsError, Unavailable

TLS_FILES = ("ssl.ca.location", "ssl.certificate.location", "ssl.key.location", "ssl.keystore.location")
LOGIN_S = 6.0

_log = logging.getLogger(__name__)


class Rotation:
    """Follows the credentials of `kafka`. For one thread. The functions in `on_rotated` must not wait."""

    def __init__(self, kafka: KafkaAccess, problems: KafkaProblems) -> None:
        self._kafka = kafka
        self._problems = problems
        self._tls_digests = _tls_digests(kafka)
        self.on_rotated: list[Callable[[], None]] = []

    def check(self, topic: str) -> None:
        """Read the files again, and try any new credentials with a request for `topic`."""
        properties = self._kafka.rotating
        if properties is None or self._kafka.protocol == "PLAINTEXT":
            return
        try:
            newest = properties.read_again()
        except SettingsError as error:  # a file may be removed on purpose once the node has started
            return _log.debug("kafka_credentials_not_read why=%s", error)
        candidate = KafkaAccess.with_properties(self._kafka.addresses, newest)
        digests = _tls_digests(candidate)
        if newest == properties and digests == self._tls_digests:
            return self._problems.resolve(Action.ROTATE)
        try:
            connect(candidate, LOGIN_S, [topic])
        except SettingsError as error:
            return self._problems.report(Action.ROTATE, "", "REFUSED", str(error), SLOW_FORGOTTEN_S)
        except Unavailable:
            return None
        properties.update(newest)
        self._tls_digests = digests
        self._problems.resolve(Action.ROTATE)
        _log.info("kafka_credentials_rotated: Kafka has accepted the changed files")
        for renew in self.on_rotated:
            renew()


def _tls_digests(kafka: KafkaAccess) -> dict[str, bytes]:
    """Return a hash of each TLS file. The client library reads these files itself, when a client is created."""
    digests: dict[str, bytes] = {}
    for name in TLS_FILES:
        with suppress(OSError):
            if (path := Path(kafka.get(name))).is_file():
                digests[name] = hashlib.sha256(path.read_bytes()).digest()
    return digests
