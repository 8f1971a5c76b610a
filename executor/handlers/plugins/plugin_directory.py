"""Loads and unloads plugins as the files in the plugin directory change.

A *plugin* is a Python module, package, zip file or wheel that declares handlers. The *store* keeps an immutable copy of
each version, and a *source* describes such a copy to the executor, whose workers import it.

The `plugins` thread scans file names, sizes and change times every second. A plugin that has changed and then stayed
the same for one scan is copied to the store and loaded. A deleted plugin is unloaded. Polling is cheap and, unlike
inotify, works on network file systems. A refused plugin is logged once and tried again when it changes.
"""

from __future__ import annotations

import logging
import tempfile
import threading
from collections.abc import Callable
from configparser import Error as ConfigError
from dataclasses import dataclass
from pathlib import Path

from quorate.executor.errors import ExecutorStopped, PluginRefused
from quorate.executor.handlers.plugins.plugin_store import PLUGIN, PluginStore, name_of
from quorate.executor.handlers.plugins.trust import check_owner, signed_copy
from quorate.executor.handlers.source import Source

SCAN_INTERVAL_S = 1.0
WHEELS = "wheels"  # subdirectory with dependencies for machines without network access
SUFFIXES = (".py", ".zip", ".whl")

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class PluginFiles:
    """A snapshot of a plugin's files. `files` holds the path, size and change time of each."""

    path: Path
    files: tuple[tuple[str, int, int], ...]

    @property
    def changed_ns(self) -> int:
        return max((changed_ns for _, _, changed_ns in self.files), default=0)


class PluginDirectory:
    """Watches a plugin directory. If two files provide the same plugin, the newer one is used.

    `load` and `unload` are the methods of `Executor`. `failed` is called with the error if the thread dies. If `key`,
    an Ed25519 public key, is given, only signed plugins are loaded. `refused` maps plugin names to the reason for
    refusal.
    """

    def __init__(
        self,
        directory: Path,
        store: Path,
        *,
        load: Callable[[Source], None],
        unload: Callable[[str], object],
        failed: Callable[[BaseException], None],
        key: Path | None = None,
    ) -> None:
        self.refused: dict[str, str] = {}
        self._directory = directory.resolve()
        self._key = key
        self._load = load
        self._unload = unload
        self._failed = failed
        # The wheels in the directory are not signed, so they are not installed if signatures are required.
        wheels = [self._directory / WHEELS] if key is None else []
        self._store = PluginStore(store, *wheels)
        self._processed: dict[str, PluginFiles] = {}  # the version last loaded or refused
        self._last_scan: dict[str, PluginFiles] = {}  # the result of the last scan
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="plugins", daemon=True)

    def load_all(self) -> None:
        """Load the current plugins before the executor starts. Raises `PluginRefused` if the directory is missing."""
        if not self._directory.is_dir():
            raise PluginRefused(
                f"the plugin directory {self._directory} does not exist; create it, or remove the setting"
            )
        self._last_scan = self._scan()
        for name, snapshot in self._last_scan.items():
            self._verify_and_load(name, snapshot)

    def start(self) -> None:
        self._thread.start()

    def stop(self, timeout_s: float = 5.0) -> None:
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join(timeout_s)

    def _watch(self) -> None:
        try:
            while not self._stopping.wait(SCAN_INTERVAL_S):
                try:
                    self._apply_changes()
                # A file may have been deleted during the scan. The next scan tries again.
                except OSError as error:
                    log.warning("cannot scan the plugin directory %s: %s", self._directory, error)
        except ExecutorStopped:
            pass
        except BaseException as error:
            self._failed(error)

    def _apply_changes(self) -> None:
        """Scan once, unload deleted plugins, and load new versions that looked the same in the previous scan."""
        previous, self._last_scan = self._last_scan, self._scan()
        for name in self._processed.keys() - self._last_scan.keys():
            del self._processed[name]
            self.refused.pop(name, None)
            self._unload(PLUGIN + name)
        for name, snapshot in self._last_scan.items():
            if snapshot == previous.get(name) and snapshot != self._processed.get(name):
                self._verify_and_load(name, snapshot)

    def _scan(self) -> dict[str, PluginFiles]:
        plugins: dict[str, PluginFiles] = {}
        for path in sorted(self._directory.iterdir()):
            if path.name.startswith((".", "_")) or path.name == WHEELS:
                continue
            if path.is_dir() or path.suffix in SUFFIXES:
                snapshot, name = _snapshot(path), name_of(path)
                if name not in plugins or snapshot.changed_ns > plugins[name].changed_ns:
                    plugins[name] = snapshot
        return plugins

    def _verify_and_load(self, name: str, snapshot: PluginFiles) -> None:
        self._processed[name] = snapshot
        try:
            check_owner(snapshot.path, self._directory)
            with tempfile.TemporaryDirectory(prefix="quorate-plugin-") as temporary:
                path = snapshot.path if self._key is None else signed_copy(snapshot.path, self._key, Path(temporary))
                source = self._store.add(path)
        except (PluginRefused, OSError, ValueError, ConfigError) as refused:
            self.refused[name] = str(refused)
            log.error("plugin %s was not loaded: %s", name, refused)
        else:
            self.refused.pop(name, None)
            self._load(source)


def _snapshot(path: Path) -> PluginFiles:
    """Take a snapshot of a plugin's files, ignoring `__pycache__`."""
    files = [path, *(each for each in path.rglob("*") if "__pycache__" not in str(each))]
    stats = [(str(each), each.lstat()) for each in sorted(files)]
    return PluginFiles(path=path, files=tuple((each, stat.st_size, stat.st_ctime_ns) for each, stat in stats))
