"""Tests loading plugins from a directory: formats, live updates, dependencies, permissions and signatures."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import threading
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from quorate.executor import Source, Status
from quorate.executor.errors import PluginRefused
from quorate.executor.handlers.plugins.plugin_directory import PluginDirectory
from quorate.executor.handlers.source import PATH
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until

TEXT = "from quorate.executor import handler\n@handler\ndef {name}(): return {value}\n"


class PluginSetup:
    """A plugin directory, and an executor that watches it."""

    def __init__(self, folder: Path) -> None:
        self.folder, self._store = folder / "plugins", folder / "store"
        self.folder.mkdir()
        self.stack = contextlib.ExitStack()
        self.deaths: list[BaseException] = []

    def open(self, key: Path | None = None) -> PluginDirectory:
        self.harness = ExecutorHarness((), start=False)
        self.plugins = PluginDirectory(
            self.folder,
            self._store,
            load=self.harness.executor.load,
            unload=self.harness.executor.unload,
            failed=self.deaths.append,
            key=key,
        )
        self.plugins.load_all()
        self.harness.executor.start()
        self.stack.callback(self.harness.executor.stop, 0.0)
        self.plugins.start()
        self.stack.callback(self.plugins.stop)
        return self.plugins

    def write(self, name: str, value: object) -> Path:
        """Write a single-file plugin atomically."""
        path = self.folder / f"{name}.py"
        (self.folder / ".new").write_text(TEXT.format(name=name, value=value))
        (self.folder / ".new").rename(path)
        return path

    def pack(self, file: str, parts: dict[str, str], *, where: Path | None = None) -> Path:
        path = (where or self.folder) / file
        path.parent.mkdir(exist_ok=True)
        with zipfile.ZipFile(path, "w") as packed:
            for name, text in parts.items():
                packed.writestr(name, text)
        return path

    def await_value(self, name: str, value: object) -> None:
        def is_so() -> bool:
            outcome = self.harness.run(name)
            return outcome.status is Status.DONE and self.harness.value(name) == value

        until(is_so, f"{name} does not answer {value!r}: {self.plugins.refused}, {self.harness.executor.sources()}")


@pytest.fixture
def plugin_setup(tmp_path: Path) -> Iterator[PluginSetup]:
    made = PluginSetup(tmp_path)
    with made.stack:
        yield made
    assert made.deaths == []


def wheel(name: str, text: str, metadata: str = "", points: str = "") -> dict[str, str]:
    info = f"{name}-1.dist-info"
    return {
        f"{name}/__init__.py": text,
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n{metadata}",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": points,
        f"{info}/RECORD": "",
    }


def test_packages_zips_and_wheels_are_loaded_and_follow_their_files(plugin_setup: PluginSetup) -> None:
    plugin_setup.write("alone", 1)
    (plugin_setup.folder / "folder").mkdir()
    (plugin_setup.folder / "folder" / "__init__.py").write_text("from folder import inner")
    (plugin_setup.folder / "folder" / "inner.py").write_text(TEXT.format(name="from_folder", value=2))
    plugin_setup.pack("packed.zip", {"packed/__init__.py": TEXT.format(name="from_zip", value=3)})
    points = "[quorate.handlers]\nany = built.work\n"
    parts = wheel("built", "", points=points) | {"built/work.py": TEXT.format(name="from_wheel", value=4)}
    plugin_setup.pack("built-1-py3-none-any.whl", parts)
    plugin_setup.open()
    assert [plugin_setup.harness.value(name) for name in ("alone", "from_folder", "from_zip", "from_wheel")] == [
        1,
        2,
        3,
        4,
    ]
    plugin_setup.write("alone", 10)
    plugin_setup.write("later", 5)
    shutil.rmtree(plugin_setup.folder / "folder")
    plugin_setup.await_value("alone", 10)
    plugin_setup.await_value("later", 5)
    until(lambda: plugin_setup.harness.run("from_folder").status is Status.UNKNOWN_HANDLER, "it is still there")


def test_each_plugin_gets_its_own_dependencies_offline(
    plugin_setup: PluginSetup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    for version in (1, 2):
        parts = {
            name.replace("-1.", f"-{version}."): text.replace("Version: 1\n", f"Version: {version}\n")
            for name, text in wheel("needed", f"value = {version}").items()
        }
        plugin_setup.pack(f"needed-{version}-py3-none-any.whl", parts, where=plugin_setup.folder / "wheels")
    text = "import needed\n" + TEXT.format(name="packed", value="needed.value")
    plugin_setup.pack("packed.zip", {"packed.py": text, "requirements.txt": "needed==1"})
    metadata = "Requires-Dist: needed (>=2)\nRequires-Dist: quorate\nRequires-Dist: nothing ; extra == 'more'\n"
    parts = wheel("built", "import needed\n" + TEXT.format(name="built", value="needed.value"), metadata)
    plugin_setup.pack("built-1-py3-none-any.whl", parts)
    plugin_setup.open()
    assert plugin_setup.plugins.refused == {}
    assert [plugin_setup.harness.value(name) for name in ("packed", "built")] == [1, 2]


def test_a_world_writable_plugin_is_refused_until_fixed(plugin_setup: PluginSetup) -> None:
    path = plugin_setup.write("open", 1)
    path.chmod(0o666)
    (plugin_setup.folder / "linked.py").symlink_to(path)
    plugin_setup.open()
    assert f"{path} is world-writable; run chmod o-w" in plugin_setup.plugins.refused["open"]
    assert "is a symbolic link" in plugin_setup.plugins.refused["linked"]
    assert plugin_setup.harness.run("open").status is Status.UNKNOWN_HANDLER
    path.chmod(0o644)
    plugin_setup.await_value("open", 1)


@pytest.mark.parametrize("spoil", [lambda path: os.chown(path, 12345, -1), lambda path: path.parent.chmod(0o777)])
def test_a_foreign_owner_or_a_world_writable_directory_is_refused(
    plugin_setup: PluginSetup, spoil: Callable[[Path], None]
) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can give files away")
    spoil(plugin_setup.write("strange", 1))
    plugin_setup.open()
    assert list(plugin_setup.plugins.refused) == ["strange"]
    assert plugin_setup.harness.run("strange").status is Status.UNKNOWN_HANDLER


def public_key(private: Ed25519PrivateKey, folder: Path) -> Path:
    path = folder / "key.pem"
    path.write_bytes(private.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    return path


def test_with_a_key_only_signed_plugins_are_loaded(plugin_setup: PluginSetup, tmp_path: Path) -> None:
    private = Ed25519PrivateKey.generate()
    for name in ("good", "forged", "bare"):
        path = plugin_setup.write(name, 1)
        signer = {"good": private, "forged": Ed25519PrivateKey.generate()}.get(name)
        if signer is not None:
            path.with_name(f"{name}.py.sig").write_bytes(signer.sign(path.read_bytes()))
    plugin_setup.open(public_key(private, tmp_path))
    assert plugin_setup.harness.value("good") == 1
    assert sorted(plugin_setup.plugins.refused) == ["bare", "forged"]


def test_a_plugin_cannot_be_swapped_between_verification_and_loading(tmp_path: Path) -> None:
    # Given a signed plugin
    private = Ed25519PrivateKey.generate()
    key = public_key(private, tmp_path)
    folder, signed, other = tmp_path / "plugins", b"VALUE = 1\n", b"VALUE = 2\n"
    folder.mkdir()
    (folder / "thumbs.py").write_bytes(signed)
    (folder / "thumbs.py.sig").write_bytes(private.sign(signed))

    # When the file is repeatedly replaced with an unsigned one during verification
    stopping = threading.Event()

    def replace() -> None:
        for text in itertools.cycle((other, signed)):
            if stopping.is_set():
                return
            (tmp_path / "new").write_bytes(text)
            (tmp_path / "new").rename(folder / "thumbs.py")

    replacing = threading.Thread(target=replace)
    replacing.start()
    loaded: list[Source] = []

    def load() -> bool:
        PluginDirectory(folder, tmp_path / "store", load=loaded.append, unload=print, failed=print, key=key).load_all()
        return bool(loaded)

    try:
        for _ in range(500):
            load()
        # The other thread may have been suspended all along, with the unsigned file in place.
        until(load, "the signed plugin was never loaded")
    finally:
        stopping.set()
        replacing.join()

    # Then only what was signed is ever loaded
    places = {Path(value) for source in loaded for name, value in source.options if name == PATH}
    assert [(place / "thumbs.py").read_bytes() for place in places] == [signed]


def test_with_a_key_local_wheels_are_not_installed(
    plugin_setup: PluginSetup, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    private = Ed25519PrivateKey.generate()
    plugin_setup.pack("needed-1-py3-none-any.whl", wheel("needed", "value = 1"), where=plugin_setup.folder / "wheels")
    text = TEXT.format(name="needy", value=1)
    path = plugin_setup.pack("needy.zip", {"needy.py": text, "requirements.txt": "needed"})
    path.with_name("needy.zip.sig").write_bytes(private.sign(path.read_bytes()))
    (plugin_setup.folder / "sound.py").write_text(TEXT.format(name="sound", value=1))
    (plugin_setup.folder / "sound.py.sig").write_bytes(private.sign((plugin_setup.folder / "sound.py").read_bytes()))
    plugin_setup.open(public_key(private, tmp_path))
    assert "cannot be installed" in plugin_setup.plugins.refused["needy"]


def test_a_missing_plugin_directory_is_refused(tmp_path: Path) -> None:
    with pytest.raises(PluginRefused, match=r"the plugin directory .* does not exist"):
        PluginDirectory(tmp_path / "none", tmp_path, load=print, unload=print, failed=print).load_all()
