"""Quorate works from a checkout and from an installed wheel, also beside modules that are named like its packages."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

ROOT = Path(__file__).parents[2]
PACKAGES = ("cluster", "consensus", "executor")
SHOP = "import quorate\n\n@quorate.handler\ndef add(a, b):\n    return a + b\n"


class Python:
    """An environment in which `quorate` is installed somehow."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def run(self, *words: str, cwd: Path) -> str:
        done = subprocess.run(
            [str(self._folder / words[0]), *words[1:]],
            cwd=cwd,
            env={**os.environ, "PYTHONDONTWRITEBYTECODE": "1"},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module", params=["checkout", "wheel"])
def python(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Python:
    if request.param == "checkout":
        return Python(Path(sys.executable).parent)
    folder = tmp_path_factory.mktemp("wheel")
    build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", str(folder)]
    subprocess.run(build, cwd=ROOT, check=True, capture_output=True)
    venv.create(folder / "env", with_pip=False, symlinks=True)
    bin_ = folder / "env" / "bin"
    [wheel] = folder.glob("*.whl")
    install = [sys.executable, "-m", "pip", "--python", str(bin_ / "python"), "install", "--no-deps", str(wheel)]
    subprocess.run(install, check=True, capture_output=True)
    # The other packages come from the environment of this test; what it has installed by .pth files, this checkout among it, does not.
    [site] = (folder / "env" / "lib").glob("python*/site-packages")
    (site / "dependencies.pth").write_text(sysconfig.get_path("purelib") + "\n")
    where = Python(bin_).run("python", "-c", "import quorate; print(quorate.__file__)", cwd=folder)
    assert where.startswith(str(folder)), where
    return Python(bin_)


def test_an_application_and_its_handlers(python: Python, kafka: str, topic_prefix: str, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(SHOP)
    options = ("--handlers", "shop", "--nodes", "1", "--kafka", kafka, "--prefix", topic_prefix)
    up = json.loads(python.run("quorate", "up", "--dir", "here", *options, "--json", cwd=tmp_path))
    try:
        program = "import quorate, sys; print(quorate.Client(sys.argv[1]).submit('add', 2, 3).result())"
        assert python.run("python", "-c", program, up["nodes"][0]["api"], cwd=tmp_path) == "5\n"
    finally:
        python.run("quorate", "down", "--dir", "here", cwd=tmp_path)


def test_the_folder_of_the_header_for_c(python: Python, tmp_path: Path) -> None:
    folder = Path(python.run("python", "-m", "quorate.executor.languages", cwd=tmp_path).strip())
    assert (folder / "quorate.h").is_file()


def test_a_users_modules_may_be_named_like_the_packages(python: Python, tmp_path: Path) -> None:
    for package in PACKAGES:
        (tmp_path / f"{package}.py").write_text("raise SystemExit('Quorate has imported a module of the user')")
    (tmp_path / "main.py").write_text(
        "from quorate import Client, Executor, KeyService, Retry, checks, handler, testing\n\n"
        "with Executor() as executor:\n    print(executor.submit(sum, [1, 2, 3]).result())\n"
    )
    assert python.run("python", "main.py", cwd=tmp_path) == "6\n"


@pytest.mark.parametrize("module", [*PACKAGES, "executor.testing", "quorate.celery"])
def test_a_former_import_name_fails(python: Python, tmp_path: Path, module: str) -> None:
    with pytest.raises(AssertionError, match=r"ImportError: the package .* is `quorate\.|ModuleNotFoundError"):
        python.run("python", "-c", f"import {module}", cwd=tmp_path)


def test_kombu_finds_the_transport(python: Python, tmp_path: Path) -> None:
    program = "import kombu; print(kombu.Connection('quorate://127.0.0.1:1').get_transport_cls().__module__)"
    assert python.run("python", "-c", program, cwd=tmp_path) == "quorate.cluster.celery_apps.transport\n"


def test_the_fixtures_for_a_programs_tests_are_found(python: Python, tmp_path: Path) -> None:
    (tmp_path / "test_shop.py").write_text(
        f"{SHOP}\ndef test_add(quorate_client):\n    quorate_client.at_once = True\n"
        "    assert quorate.Client().submit(add, 2, 3).result() == 5\n"
    )
    assert "1 passed" in python.run("python", "-m", "pytest", "-p", "no:cacheprovider", cwd=tmp_path)
