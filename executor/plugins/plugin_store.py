"""Copies of plugins that never change: a source is loaded from its copy, so a version stays what it is (shell).

    <store>/thumbs-3f2a91c04b7e/code        the package, the module, or what was in the zip or wheel
                               /packages    what it needs, if it says so: put there by pip
           /wheels                          all that pip ever fetched: the next environment needs no network

The version is a hash of the contents. What a plugin needs it says in `requirements.txt` (in the package or beside it in the zip), or in the
metadata of the wheel. Its own packages go before those of the node, but for what a runner itself has loaded already (msgpack).
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from configparser import ConfigParser
from email.parser import Parser
from pathlib import Path

from quorate.executor.errors import PluginRefused
from quorate.executor.handlers.source import PATH, Source

REQUIREMENTS = "requirements.txt"
PLUGIN = "plugins/"  # before the name of a source
ENTRY_POINTS = "quorate.handlers"
VERSION_CHARACTERS = 12
# Of a plugin: the one that is loaded, the one before it, and what may still run of older ones.
VERSIONS_KEPT = 4
PIP_S_MAX = 600.0
UNPACKED_BYTES_MAX = 2 << 30
IGNORED = ("__pycache__", "*.pyc", ".*")
PIP_LINES_SHOWN = 5


def name_of(path: Path) -> str:
    """The plugin's name: that of the package or module, without a version behind it."""
    return (path.name if path.is_dir() else path.stem).split("-")[0]


class PluginStore:
    """In `folder`. `wheels`: folders of further wheels, for machines without a network."""

    def __init__(self, folder: Path, *wheels: Path) -> None:
        self._folder = folder
        self._wheels = (folder / "wheels", *wheels)

    def take(self, plugin: Path) -> Source:
        """The plugin as it is now, as a source. Raises PluginRefused."""
        name = name_of(plugin)
        if not name.isidentifier():
            raise PluginRefused(f"{plugin.name!r} is not a valid plugin name; use a valid Python module name")
        self._folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".taking-", dir=self._folder) as temporary:
            home = Path(temporary) / "home"
            code = home / "code"
            code.mkdir(parents=True)
            _copy(plugin, name, code)
            version = _digest(code)[:VERSION_CHARACTERS]
            kept = self._folder / f"{name}-{version}"
            if not kept.exists():
                self._install(plugin, name, home)
                os.rename(home, kept)
        os.utime(kept)
        self._forget_old(name)
        paths = [str(path) for path in (kept / "packages", kept / "code") if path.exists()]
        return Source(
            name=PLUGIN + name,
            version=version,
            parts=_modules(kept / "code", name),
            options=tuple((PATH, path) for path in paths),
        )

    def _forget_old(self, name: str) -> None:
        kept = sorted(self._folder.glob(f"{name}-*"), key=lambda path: path.stat().st_mtime_ns)
        for path in kept[:-VERSIONS_KEPT]:
            shutil.rmtree(path, ignore_errors=True)

    def _install(self, plugin: Path, name: str, home: Path) -> None:
        """The packages that it needs, if any."""
        code = home / "code"
        listed = [path for path in (code / REQUIREMENTS, code / name / REQUIREMENTS) if path.exists()]
        needed = [f"--requirement={path}" for path in listed] + _required(code)
        if not needed:
            return
        wheels = self._wheels[0]
        wheels.mkdir(exist_ok=True)
        links = [f"--find-links={path}" for path in self._wheels if path.exists()]
        fetched = _pip("wheel", f"--wheel-dir={wheels}", *links, *needed)
        installed = _pip("install", "--no-index", f"--target={home / 'packages'}", *links, *needed)
        if installed is not None:
            raise PluginRefused(f"the dependencies of {plugin.name} cannot be installed: {fetched or installed}")


def _copy(plugin: Path, name: str, code: Path) -> None:
    if plugin.is_dir():
        shutil.copytree(plugin, code / name, ignore=shutil.ignore_patterns(*IGNORED))
    elif plugin.suffix == ".py":
        shutil.copy(plugin, code / f"{name}.py")
    else:
        try:
            with zipfile.ZipFile(plugin) as packed:
                if sum(each.file_size for each in packed.infolist()) > UNPACKED_BYTES_MAX:
                    raise PluginRefused(f"{plugin.name} is larger than {UNPACKED_BYTES_MAX >> 30} GB when unpacked")
                packed.extractall(code)
        except (zipfile.BadZipFile, RuntimeError, NotImplementedError) as error:
            raise PluginRefused(f"{plugin.name} cannot be unpacked: {error}") from error


def _digest(folder: Path) -> str:
    digest = hashlib.sha256()
    for path in sorted(path for path in folder.rglob("*") if path.is_file()):
        content = path.read_bytes()
        digest.update(f"{path.relative_to(folder)}\0{len(content)}\0".encode())
        digest.update(content)
    return digest.hexdigest()


def _modules(code: Path, name: str) -> tuple[str, ...]:
    """What is imported of it: what a wheel names as its entry points, else the package or module of its name."""
    points = ConfigParser(delimiters=("=",))
    points.optionxform = str  # type: ignore[assignment,method-assign]
    points.read(code.glob("*.dist-info/entry_points.txt"))
    if points.has_section(ENTRY_POINTS):
        return tuple(value.partition(":")[0].strip() for value in points[ENTRY_POINTS].values())
    if not any((code / each).exists() for each in (name, f"{name}.py")):
        raise PluginRefused(f"the plugin has neither a package {name!r} nor a module {name}.py at its top level")
    return (name,)


def _required(code: Path) -> list[str]:
    """Of a wheel; without what belongs to an extra, and without Quorate itself, which is there."""
    return [
        requirement
        for metadata in code.glob("*.dist-info/METADATA")
        for requirement in Parser().parsestr(metadata.read_text(encoding="utf-8")).get_all("Requires-Dist", [])
        if "extra ==" not in requirement and not re.match(r"quorate\b", requirement, re.IGNORECASE)
    ]


def _pip(*arguments: str) -> str | None:
    """None: it worked. Else the last lines that it said."""
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", "--no-input", *arguments, "--quiet"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=PIP_S_MAX, check=False)
    except subprocess.TimeoutExpired:
        return f"pip took longer than {PIP_S_MAX:g} s"
    if done.returncode == 0:
        return None
    return " ".join(done.stderr.strip().splitlines()[-PIP_LINES_SHOWN:]) or f"exit code {done.returncode}"
