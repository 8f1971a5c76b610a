"""Remembers the handlers of remote workers across a restart of the node.

Their submits are then accepted before any worker has connected, so that an autoscaler can start the first worker.

A remote worker is started separately and connects to the node. Its handlers are *absent* until it has connected.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Mapping
from pathlib import Path

from quorate.cluster.atomic_files import replace_file
from quorate.executor import Handler

FILE_NAME = "remote-handlers.json"
DAY_S = 86_400
REMEMBERED_DAYS = 30

_log = logging.getLogger(__name__)


class AbsentHandlers:
    """The stored handler names. One thread calls `update`. `loaded` is the executor's live mapping of handlers.

    Attributes:
        day_by_handler: The handlers that were stored before the restart and have not been loaded since, each with the
            day on which it was last loaded, counted from the Unix epoch. Any thread may read this.
    """

    def __init__(self, data_dir: Path, loaded: Mapping[str, Handler]) -> None:
        self._path = data_dir / FILE_NAME
        self._loaded = loaded
        self.day_by_handler: Mapping[str, int] = {}
        try:
            self.day_by_handler = {name: int(day) for name, day in json.loads(self._path.read_bytes()).items()}
        except FileNotFoundError:
            pass
        except (OSError, ValueError, TypeError, AttributeError, OverflowError) as error:
            _log.warning("remote_handlers_not_read path=%s why=%s", self._path, error)
        self._stored = self.day_by_handler
        self.update()

    def update(self) -> None:
        """Compare the stored names with the loaded handlers, and rewrite the file if they differ."""
        today, loaded = int(time.time()) // DAY_S, dict(self._loaded)
        recent = {name: day for name, day in self.day_by_handler.items() if today - day <= REMEMBERED_DAYS}
        self.day_by_handler = {name: day for name, day in recent.items() if name not in loaded}
        known = {**self.day_by_handler, **{name: today for name, handler in loaded.items() if handler.source.is_remote}}
        if known != self._stored:
            self._stored = known
            try:
                replace_file(self._path, json.dumps(known).encode())
            except OSError as error:
                _log.warning("remote_handlers_not_stored path=%s why=%s", self._path, error)
