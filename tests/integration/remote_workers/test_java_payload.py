"""Python decodes the values that the shipped Java API encodes."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from quorate.executor import decode_value
from quorate.executor.running.languages.java import API_JAR

PROGRAM = """
import java.math.BigInteger;
import java.util.Map;

class Keys {
    public static void main(String[] arguments) throws Exception {
        BigInteger large = BigInteger.TWO.pow(63);
        System.out.write(io.quorate.Payload.encode(Map.of((byte) 1, "a", (short) 2, "b", 3, "c", 4L, "d", large, "e")));
        System.out.flush();
    }
}
"""


def test_every_integer_type_can_be_a_map_key(tmp_path: Path) -> None:
    if shutil.which("javac") is None:
        pytest.skip("no javac: install a JDK, 17 or later")
    (source := tmp_path / "Keys.java").write_text(PROGRAM)
    done = subprocess.run(["java", "-cp", API_JAR, source], capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    assert decode_value(done.stdout) == {1: "a", 2: "b", 3: "c", 4: "d", 2**63: "e"}
