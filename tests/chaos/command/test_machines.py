"""Tests of the simulated wall clocks and disk faults that `quorate chaos` injects into node processes."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from quorate.cluster.chaos.injection.machines import SimulatedMachines

# A pause between the two clock readings lowers their difference, so the largest of several is the most accurate.
AHEAD = "max({} - time.clock_gettime(time.CLOCK_REALTIME) for _ in range(5))"
ASK = f"import time; print({AHEAD.format('time.time()')}, time.monotonic())"
PROGRAM = f"""
import subprocess, sys, time
for _ in sys.stdin:
    subprocess.run([sys.executable, "-c", {ASK!r}], check=True)
    print({AHEAD.format("time.time_ns() / 1e9")}, time.monotonic(), flush=True)
"""


def test_a_clock_is_set_while_its_process_runs(tmp_path: Path) -> None:
    # Given another sitecustomize, which must be found as well
    (tmp_path / "sitecustomize.py").write_text("import sys; print('found', file=sys.stderr)")
    machines = SimulatedMachines(tmp_path / "machines", ["node1", "node2"])
    environment = {**os.environ, **machines.environment("node1")}
    environment["PYTHONPATH"] += f"{os.pathsep}{tmp_path}"
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM],
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as program:
        assert program.stdin is not None
        assert program.stdout is not None
        assert program.stderr is not None

        def ask() -> list[float]:
            program.stdin.write("\n")
            program.stdin.flush()
            ahead = []
            for _ in range(2):
                ahead_s, monotonic_s = map(float, program.stdout.readline().split())
                assert monotonic_s <= time.monotonic()
                ahead.append(ahead_s)
            return ahead

        assert ask() == pytest.approx([0.0, 0.0], abs=0.01)
        machines.set_clock("node2", 7.0)
        machines.set_clock("node1", -5.0)
        assert ask() == pytest.approx([-5.0, -5.0], abs=0.01)
        machines.set_clock("node1", drift=100.0)
        first, second = ask()
        assert 0 < first < second
        machines.set_clock("node1")
        assert ask() == pytest.approx([0.0, 0.0], abs=0.01)
        program.stdin.close()
        assert program.stderr.read().count("found") == 5


WRITER = """
import errno, os, sys, time
first, second = (os.open(name, os.O_RDWR | os.O_CREAT) for name in sys.argv[1:])
os.pwrite(first, bytes(10), 0)
os.pwrite(second, bytes(10), 0)
for line in sys.stdin:
    action, *numbers = line.split()
    try:
        match action:
            case "write":
                count, offset = map(int, numbers)
                said = os.pwrite(first, bytes(count), offset)
            case "remove":
                said = os.unlink(sys.argv[2])
            case "flush":
                said = os.fdatasync(first)
    except OSError as error:
        said = errno.errorcode[error.errno]
    print(said, flush=True)
"""


def test_a_full_disk_has_room_for_what_was_removed(tmp_path: Path) -> None:
    machines = SimulatedMachines(tmp_path / "machines", ["node1"])
    files = [str(tmp_path / name) for name in ("first", "second")]
    with subprocess.Popen(
        [sys.executable, "-c", WRITER, *files],
        env={**os.environ, **machines.environment("node1")},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as program:
        assert program.stdin is not None
        assert program.stdout is not None

        def ask(what: str) -> str:
            program.stdin.write(f"{what}\n")
            program.stdin.flush()
            return program.stdout.readline().strip()

        assert ask("write 5 10") == "5"
        machines.set_disk("node1", is_full=True)
        assert ask("write 5 15") == "ENOSPC"
        assert ask("write 15 0") == "15"  # existing bytes can be overwritten
        assert ask("remove") == "None"
        assert ask("write 12 15") == "10"
        assert ask("write 2 25") == "ENOSPC"
        machines.set_disk("node1", flush_s=0.2)
        assert ask("write 2 25") == "2"
        began = time.monotonic()
        assert ask("flush") == "None"
        assert time.monotonic() - began >= 0.2
        machines.set_disk("node1", write_errno=errno.EROFS)
        assert ask("write 2 0") == "EROFS"
        machines.set_disk("node1", flush_errno=errno.EIO)
        assert (ask("write 2 0"), ask("flush")) == ("2", "EIO")
        program.stdin.close()
