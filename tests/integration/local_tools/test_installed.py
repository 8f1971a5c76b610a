"""The installed wheel runs a task with the oldest and the newest dependency versions that it allows."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tomllib
import urllib.request
from pathlib import Path

import pytest

pytestmark = [pytest.mark.timeout(400), pytest.mark.slow]

PROJECT = Path(__file__).parents[3]
HANDLERS = "from quorate import handler\n\n@handler\ndef add(a: int, b: int) -> int:\n    return a + b\n"


def python_of(version: str) -> str:
    """Return the interpreter for this version, from pyenv or the PATH."""
    if version == "own":
        return sys.executable
    found = sorted((Path.home() / ".pyenv" / "versions").glob(f"{version}.*/bin/python"))
    if not found and shutil.which(f"python{version}") is None:
        pytest.skip(f"Python {version} is not installed")
    return str(found[-1]) if found else f"python{version}"


def run(*words: object, folder: Path) -> str:
    ended = subprocess.run([str(word) for word in words], cwd=folder, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


@pytest.fixture(scope="module")
def tools(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with Quorate's wheel and `bin/uv`."""
    folder = tmp_path_factory.mktemp("tools")
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", PROJECT, folder=folder)
    run(sys.executable, "-m", "pip", "install", "--target", folder, "uv", folder=folder)
    return folder


@pytest.mark.parametrize(
    ("python", "versions"),
    [("own", "lowest-direct"), ("3.13", "highest"), ("own", "highest"), ("3.12", "highest"), ("3.14", "highest")],
)
def test_a_task_runs_with_the_allowed_dependency_versions(
    python: str, versions: str, tools: Path, kafka: str, topic_prefix: str, tmp_path: Path
) -> None:
    # Given
    run(python_of(python), "-m", "venv", "--without-pip", "env", folder=tmp_path)
    needed = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]["dependencies"]
    (tmp_path / "needed.txt").write_text("\n".join(needed))
    install = (tools / "bin" / "uv", "pip", "install", "--python", "env/bin/python")
    wheels = ("--only-binary", ":all:", "--no-binary", "pysyncobj")  # pysyncobj has no wheel
    run(*install, "--resolution", versions, *wheels, "-r", "needed.txt", folder=tmp_path)
    run(*install, "--no-deps", *tools.glob("*.whl"), folder=tmp_path)
    # When
    (tmp_path / "sums.py").write_text(HANDLERS)
    quorate, where = tmp_path / "env" / "bin" / "quorate", ("--dir", "here")
    try:
        options = ("--nodes", "1", "--handlers", "sums", "--kafka", kafka, "--prefix", topic_prefix)
        [node] = json.loads(run(quorate, "up", *where, *options, "--json", folder=tmp_path))["nodes"]
        key = json.loads(run(quorate, "submit", "add", "--args", "[1, 2]", *where, "--json", folder=tmp_path))["key"]
        run(quorate, "wait", key, *where, folder=tmp_path)
        # Then
        assert json.loads(run(quorate, "result", key, *where, "--json", folder=tmp_path))["result"] == 3
        for path, told in (("/", b"<title>Quorate"), ("/metrics", b"quorate_tasks_done_total")):
            with urllib.request.urlopen(node["web"] + path, timeout=10) as answer:
                assert told in answer.read()
    finally:
        run(quorate, "down", *where, folder=tmp_path)
