"""A consumer whose client can be replaced by a new one, while all that hold it go on (shell)."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any, cast

from confluent_kafka import Consumer


class RenewableConsumer:
    """Has the methods of its `current` client. For one thread."""

    def __init__(self, make: Callable[[], Consumer]) -> None:
        self._make, self.current = make, make()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.current, name)

    def renew(self) -> None:
        """Nobody waits for the old one, which may be stuck. Raises `KafkaException` and keeps it when no client can be made."""
        old, self.current = self.current, self._make()
        threading.Thread(target=old.close, name="kafka-close", daemon=True).start()


def renewable(make: Callable[[], Consumer]) -> Consumer:
    return cast(Consumer, RenewableConsumer(make))
