"""On Python 3.14, an annotation without quotes may name a type that does not exist at run time."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import msgpack
import pytest

PROGRAM = Path(__file__).with_name("lazy_annotations.py")


@pytest.mark.skipif(shutil.which("python3.14") is None, reason="Python 3.14 is not installed")
def test_handlers_and_checks_may_have_lazy_annotations() -> None:
    # msgpack is the only dependency that the program imports, and it falls back to pure Python.
    path = os.pathsep.join(map(str, (Path(__file__).parents[4], Path(msgpack.__file__).parents[1])))
    subprocess.run(["python3.14", "-B", PROGRAM], env=os.environ | {"PYTHONPATH": path}, check=True)
