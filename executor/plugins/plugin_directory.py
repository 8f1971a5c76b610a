"""Keeps sources in step with a directory of plugins (shell).

Each second the thread `plugins` looks at names, sizes and times of the files there. What has changed, and then rested for a second, is
taken into the store and loaded; what is gone is unloaded. Looking is cheap, and unlike messages of the kernel it also sees what arrives
over a network file system. A plugin that is refused is told once, with the reason, and looked at again when it changes.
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
from quorate.executor.handlers.source import Source
from quorate.executor.plugins.plugin_store import PLUGIN, PluginStore, name_of
from quorate.executor.plugins.trust import check_owner, signed_copy

LOOK_S = 1.0
WHEELS = "wheels"  # in the directory: for machines without a network
KINDS = (".py", ".zip", ".whl")

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class PluginFiles:
    """A plugin as it looks from outside: `files` are path, size and time of the last change of each."""

    path: Path
    files: tuple[tuple[str, int, int], ...]

    @property
    def changed_ns(self) -> int:
        return max((changed_ns for _, _, changed_ns in self.files), default=0)


class PluginDirectory:
    """`key`: an Ed25519 public key; then only signed plugins are loaded. `refused`: name of a plugin -> why. Of two files with the same
    plugin the newer one counts. `load`, `unload`: as `Executor` has them. `failed(error)` is called when the
    thread has died."""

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
        self._directory, self._key = directory.resolve(), key
        self._load, self._unload, self._failed = load, unload, failed
        # What lies in the directory is not signed, so with a key nothing is installed from there.
        self._store = PluginStore(store, *([] if key is not None else [self._directory / WHEELS]))
        self._taken: dict[str, PluginFiles] = {}  # or refused
        self._before: dict[str, PluginFiles] = {}  # at the last look
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="plugins", daemon=True)

    def load_all(self) -> None:
        """What is there now: before the executor starts, so that it is up with them. Raises PluginRefused if there is no such directory."""
        if not self._directory.is_dir():
            raise PluginRefused(
                f"the plugin directory {self._directory} does not exist; create it, or remove the setting"
            )
        self._before = self._look()
        for name, found in self._before.items():
            self._take(name, found)

    def start(self) -> None:
        self._thread.start()

    def stop(self, timeout_s: float = 5.0) -> None:
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join(timeout_s)

    def _watch(self) -> None:
        try:
            while not self._stopping.wait(LOOK_S):
                try:
                    self._follow()
                # A file that went while it was looked at, perhaps; the next look tells.
                except OSError as error:
                    log.warning("cannot scan the plugin directory %s: %s", self._directory, error)
        except ExecutorStopped:
            pass
        except BaseException as error:
            self._failed(error)

    def _follow(self) -> None:
        before, self._before = self._before, self._look()
        for name in self._taken.keys() - self._before.keys():
            del self._taken[name]
            self.refused.pop(name, None)
            self._unload(PLUGIN + name)
        for name, found in self._before.items():
            if found == before.get(name) and found != self._taken.get(name):
                self._take(name, found)

    def _look(self) -> dict[str, PluginFiles]:
        plugins: dict[str, PluginFiles] = {}
        for path in sorted(self._directory.iterdir()):
            if path.name.startswith((".", "_")) or path.name == WHEELS:
                continue
            if path.is_dir() or path.suffix in KINDS:
                found, name = _found(path), name_of(path)
                if name not in plugins or found.changed_ns > plugins[name].changed_ns:
                    plugins[name] = found
        return plugins

    def _take(self, name: str, found: PluginFiles) -> None:
        self._taken[name] = found
        try:
            check_owner(found.path, self._directory)
            with tempfile.TemporaryDirectory(prefix="quorate-plugin-") as own:
                path = found.path if self._key is None else signed_copy(found.path, self._key, Path(own))
                source = self._store.take(path)
        except (PluginRefused, OSError, ValueError, ConfigError) as refused:
            self.refused[name] = str(refused)
            log.error("plugin %s was not loaded: %s", name, refused)
        else:
            self.refused.pop(name, None)
            self._load(source)


def _found(path: Path) -> PluginFiles:
    """Without what Python writes beside the modules that it imports."""
    files = [path, *(each for each in path.rglob("*") if "__pycache__" not in str(each))]
    stats = [(str(each), each.lstat()) for each in sorted(files)]
    return PluginFiles(path=path, files=tuple((each, stat.st_size, stat.st_ctime_ns) for each, stat in stats))
