"""Stores immutable copies of plugins, so that the code of a loaded version never changes.

A *plugin* is user code that declares handlers. `add` returns a `Source`, which tells workers what to import from where.

    <store>/thumbs-3f2a91c04b7e/code        the package, the module, or the contents of the zip file or wheel
                               /packages    its dependencies, installed by pip
           /wheels                          every wheel that pip has fetched, so later installs need no network

The version is a hash of the contents. A plugin lists its dependencies in `requirements.txt` (in the package, or beside
it in the zip file) or in the wheel's metadata. They take precedence over the node's packages, except for those that the
worker has already imported, such as msgpack.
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
from quorate.executor.handlers.source import AUTHORIZATION_PREFIX, PATH, Source, environment_for_sources

REQUIREMENTS = "requirements.txt"
PLUGIN = "plugins/"  # prefix of a plugin's source name
ENTRY_POINTS = "quorate.handlers"
VERSION_CHARACTERS = 12
# Per plugin: the loaded version, the previous one, and older ones whose tasks may still be running.
VERSIONS_KEPT = 4
PIP_S_MAX = 600.0
UNPACKED_BYTES_MAX = 2 << 30
IGNORED = ("__pycache__", "*.pyc", ".*")
PIP_LINES_SHOWN = 5


def name_of(path: Path) -> str:
    """Return the plugin's name, which is the file or directory name without extension and version."""
    return (path.name if path.is_dir() else path.stem).split("-")[0]


class PluginStore:
    """The store in `folder`. `wheels` are extra directories of wheels, for machines without network access."""

    def __init__(self, folder: Path, *wheels: Path) -> None:
        self._folder = folder
        self._wheels = (folder / "wheels", *wheels)

    def add(self, plugin: Path) -> Source:
        """Copy the plugin into the store and return a source for the copy. Raises `PluginRefused`."""
        name = name_of(plugin)
        if not name.isidentifier():
            raise PluginRefused(f"{plugin.name!r} is not a valid plugin name; use a valid Python module name")
        self._folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".taking-", dir=self._folder) as temporary:
            staging = Path(temporary) / "home"  # renamed into the store once it is complete
            code = staging / "code"
            code.mkdir(parents=True)
            _copy(plugin, name, code)
            version = _digest(code)[:VERSION_CHARACTERS]
            stored = self._folder / f"{name}-{version}"
            if not stored.exists():
                self._install_dependencies(plugin, name, staging)
                os.rename(staging, stored)
        os.utime(stored)  # marks it as the newest version, so that pruning keeps it
        self._prune_versions(name)
        paths = [str(path) for path in (stored / "packages", stored / "code") if path.exists()]
        return Source(
            name=PLUGIN + name,
            version=version,
            parts=_modules(stored / "code", name),
            options=tuple((PATH, path) for path in paths),
        )

    def _prune_versions(self, name: str) -> None:
        stored = sorted(self._folder.glob(f"{name}-*"), key=lambda path: path.stat().st_mtime_ns)
        for path in stored[:-VERSIONS_KEPT]:
            shutil.rmtree(path, ignore_errors=True)

    def _install_dependencies(self, plugin: Path, name: str, home: Path) -> None:
        """Install the plugin's dependencies, if it has any, into `home`, the directory of this version."""
        code = home / "code"
        listed = [path for path in (code / REQUIREMENTS, code / name / REQUIREMENTS) if path.exists()]
        requirements = [f"--requirement={path}" for path in listed] + _required(code)
        if not requirements:
            return
        wheels = self._wheels[0]  # the store's own directory
        wheels.mkdir(exist_ok=True)
        links = [f"--find-links={path}" for path in self._wheels if path.exists()]
        # Fetching may fail without a network. That matters only if the wheels already on disk are not enough.
        fetch_error = _pip("wheel", f"--wheel-dir={wheels}", *links, *requirements)
        install_error = _pip("install", "--no-index", f"--target={home / 'packages'}", *links, *requirements)
        if install_error is not None:
            raise PluginRefused(
                f"the dependencies of {plugin.name} cannot be installed: {fetch_error or install_error}"
            )


def _copy(plugin: Path, name: str, code: Path) -> None:
    """Copy or unpack a plugin into the directory `code`."""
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
    """Return the modules to import: a wheel's entry points, or else the package or module called `name`."""
    points = ConfigParser(delimiters=("=",))
    # Keep the case of the names.
    points.optionxform = str  # type: ignore[assignment,method-assign]
    points.read(code.glob("*.dist-info/entry_points.txt"))
    if points.has_section(ENTRY_POINTS):
        return tuple(value.partition(":")[0].strip() for value in points[ENTRY_POINTS].values())
    if not any((code / each).exists() for each in (name, f"{name}.py")):
        raise PluginRefused(f"the plugin has neither a package {name!r} nor a module {name}.py at its top level")
    return (name,)


def _required(code: Path) -> list[str]:
    """Return a wheel's requirements, except for extras and Quorate itself."""
    return [
        requirement
        for metadata in code.glob("*.dist-info/METADATA")
        for requirement in Parser().parsestr(metadata.read_text(encoding="utf-8")).get_all("Requires-Dist", [])
        if "extra ==" not in requirement and not re.match(r"quorate(?![\w.-])", requirement, re.IGNORECASE)
    ]


def _pip(*arguments: str) -> str | None:
    """Run pip. Return `None` on success, and otherwise a description of the error."""
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", "--no-input", *arguments, "--quiet"]
    inherited = environment_for_sources(os.environ)  # building a dependency runs its code
    env = {name: value for name, value in inherited.items() if not name.startswith(AUTHORIZATION_PREFIX)}
    try:
        process = subprocess.run(command, capture_output=True, text=True, env=env, timeout=PIP_S_MAX, check=False)
    except subprocess.TimeoutExpired:
        return f"pip took longer than {PIP_S_MAX:g} s"
    if process.returncode == 0:
        return None
    return " ".join(process.stderr.strip().splitlines()[-PIP_LINES_SHOWN:]) or f"exit code {process.returncode}"
