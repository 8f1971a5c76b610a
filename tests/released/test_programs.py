"""Programs that were written against release 0.1 run as they are: in a checkout, and with an installed wheel. So do today's, beside modules
of the user's own that are called `cluster`, `executor` and `consensus`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

ROOT = Path(__file__).parents[2]
PROGRAMS = Path(__file__).parent / "programs"


class Python:
    """An environment in which `quorate` is installed somehow."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def run(self, *words: str, cwd: Path = PROGRAMS) -> str:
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
    where = Python(bin_).run("python", "-c", "import quorate; print(quorate.__file__)")
    assert where.startswith(str(folder)), where
    return Python(bin_)


def test_an_application_and_its_handlers(python: Python, kafka: str, topic_prefix: str, tmp_path: Path) -> None:
    here = str(tmp_path / "here")
    options = ("--handlers", "shop", "--nodes", "1", "--kafka", kafka, "--prefix", topic_prefix)
    up = json.loads(python.run("quorate", "up", "--dir", here, *options, "--json"))
    try:
        assert python.run("python", "submit.py", up["nodes"][0]["api"]) == "5\n"
    finally:
        python.run("quorate", "down", "--dir", here)


def test_the_executor_alone(python: Python) -> None:
    assert python.run("python", "alone.py") == "6\n"


def test_the_keys_alone(python: Python, tmp_path: Path) -> None:
    [address] = free_addresses(1)
    said = python.run("python", "key_service.py", str(tmp_path / "keys"), address)
    assert said.endswith("executed: 1 True, 51 False\n")


def test_a_handler_in_its_authors_tests(python: Python, tmp_path: Path) -> None:
    assert python.run("python", "pay_once.py", str(tmp_path / "shop.db")).split() == ["not", "done", "done"]


def test_the_folder_of_the_header_for_c(python: Python) -> None:
    folder = Path(python.run("python", "-m", "executor.languages").strip())
    assert (folder / "quorate.h").is_file()


def test_the_fork_server_is_found_under_its_released_name(python: Python) -> None:
    program = "from importlib.util import find_spec; import sys; print(find_spec('quorate.' + sys.argv[1]).origin)"
    assert Path(python.run("python", "-c", program, "executor.worker_process.fork_server").strip()).is_file()


def test_modules_of_the_user_may_have_the_old_names(python: Python) -> None:
    assert python.run("python", "today.py", cwd=PROGRAMS / "own_modules") == "6\n"


def test_the_fixtures_for_a_programs_tests_are_found(python: Python, tmp_path: Path) -> None:
    (tmp_path / "test_shop.py").write_text(
        "import quorate\n\n@quorate.handler\ndef add(a, b):\n    return a + b\n\n"
        "def test_add(quorate_client):\n    quorate_client.at_once = True\n"
        "    assert quorate.Client().submit(add, 2, 3).result() == 5\n"
    )
    assert "1 passed" in python.run("python", "-m", "pytest", "-p", "no:cacheprovider", cwd=tmp_path)
