"""Follows docs/tutorial.md in an empty directory: saves its files, runs its transcripts in one shell, and compares the output."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]

TUTORIAL = Path(__file__).parents[3] / "docs" / "tutorial.md"
NEXT_COMMAND = "=== next command ==="


def test_the_tutorial_works_as_written(kafka_parts: None, tmp_path: Path) -> None:
    script, commands = ["set -eo pipefail"], []
    for language, block in re.findall(r"^```(\w+)\n(.*?)^```", TUTORIAL.read_text(), re.MULTILINE | re.DOTALL):
        if language == "python":
            script.append(f"cat > {block.splitlines()[0].removeprefix('# ')} <<'END_OF_FILE'\n{block}END_OF_FILE")
        elif language == "console":
            for command, *expected in (each.splitlines() for each in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]):
                script += [f"echo '{NEXT_COMMAND}'", command]
                commands.append((command, expected))
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}

    def run(text: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-c", f"exec 2>&1\n{text}"],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            timeout=240,
        )

    try:
        done = run("\n".join(script))
    finally:
        run("quorate down --dir cluster")
    assert done.returncode == 0, done.stdout
    for (command, expected), output in zip(commands, done.stdout.split(NEXT_COMMAND)[1:], strict=True):
        for line in expected:
            pattern = ".*".join(map(re.escape, line.split("...")))
            assert re.search(f"^{pattern}$", output, re.MULTILINE), f"$ {command}{output}"
