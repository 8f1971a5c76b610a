"""Detects leaks: nodes that use too many resources, and processes that outlive their cluster."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import psutil

from quorate.cluster.chaos.injection.machines import STATE_FILE_VARIABLE
from quorate.cluster.local.processes import is_alive

# Two to three times what a node uses after working for a while.
DESCRIPTORS_MAX = 1_000
THREADS_MAX = 400
CHILDREN_MAX = 100  # up to 64 of them may be waiting for other processes
MEMORY_MAX = 1 << 30
EXIT_TIMEOUT_S = 5.0  # time for workers to exit after their node


def excessive_resource_use(nodes: Mapping[str, psutil.Process]) -> list[str]:
    """Describe each resource of which a node uses more than the maximum. `nodes` has the processes by name."""
    problems: list[str] = []
    for name, process in nodes.items():
        with suppress(psutil.NoSuchProcess):
            usage = {
                "open files and connections": (process.num_fds(), DESCRIPTORS_MAX),
                "threads": (process.num_threads(), THREADS_MAX),
                "child processes": (len(process.children(recursive=True)), CHILDREN_MAX),
                "bytes of memory": (process.memory_info().rss, MEMORY_MAX),
            }
            problems += [
                f"{name} has {count:,} {resource}" for resource, (count, limit) in usage.items() if count > limit
            ]
    return problems


def leftover_processes(folder: Path) -> list[str]:
    """Describe the processes of this run's nodes that are still running after `EXIT_TIMEOUT_S`."""
    deadline = time.monotonic() + EXIT_TIMEOUT_S
    while (found := _started_in(folder)) and time.monotonic() < deadline:
        time.sleep(0.1)
    return [f"process {process.pid} was still running after the cluster stopped" for process in found]


def _started_in(folder: Path) -> list[psutil.Process]:
    """Return the live processes of the chaos run in `folder`, recognized by a variable that they inherit."""
    found: list[psutil.Process] = []
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if process.environ().get(STATE_FILE_VARIABLE, "").startswith(f"{folder}/") and is_alive(process):
                found.append(process)
    return found
