"""Which cluster an application talks to (shell): its client is made when it is first needed.

Until then it is not even imported: most workers submit nothing, and gRPC takes 20 MB of each.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from quorate.cluster.values.errors import SettingsError

if TYPE_CHECKING:
    from quorate.cluster.client.client import Client

SCHEME = "quorate"


class Connection:
    """`broker()`: as the application says it now; None: $QUORATE_API. Thread-safe."""

    def __init__(self, broker: Callable[[], object] = lambda: None) -> None:
        self._broker = broker
        self._addresses = ""
        self._client: Client | None = None
        self._lock = threading.Lock()

    @property
    def client(self) -> Client:
        """Raises `SettingsError`."""
        from quorate.cluster.client.client import Client

        addresses = addresses_of(self._broker())
        with self._lock:
            if self._client is None or addresses != self._addresses:
                self._client, self._addresses = Client(addresses), addresses
            return self._client

    def close(self) -> None:
        with self._lock:
            if self._client is not None:
                self._client.close()
            self._client = None


def addresses_of(broker: object) -> str:
    """ "quorate://10.0.0.1:7101,10.0.0.2:7101" as a client takes it. Raises `SettingsError` for the brokers of Celery."""
    if not broker:
        return ""
    urls = broker if isinstance(broker, list | tuple) else str(broker).replace(";", ",").split(",")
    addresses = []
    for url in urls:
        scheme, mark, rest = str(url).strip().rpartition("://")
        if mark and scheme != SCHEME:  # the rest may have a password in it
            raise SettingsError(
                f"the broker {scheme}://... is not supported; give the API addresses of Quorate nodes, such as "
                f"{SCHEME}://10.0.0.1:7101, or omit the broker and set QUORATE_API"
            )
        addresses.append(rest.strip("/"))
    return ",".join(addresses)
