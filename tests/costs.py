"""Records what each test file costs in `costs.json`, by which `scheduling.py` orders and places the files.

A file's `wall_s` includes its fixtures. Its `cpu_s` and `processes` include all descendants except the shared broker.
Processes are sampled, so the count misses some that last less than `SAMPLE_EVERY_S`. Recording needs a writable cgroup v1
`cpuacct` controller.
"""

import json
import os
import threading
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path

import pytest

RECORDED = Path(__file__).with_name("costs.json")
CONTROLLER = Path("/sys/fs/cgroup/cpuacct")
SAMPLE_EVERY_S = 0.1


def load(path):
    return json.loads(path.read_text()) if path.exists() else {}


def file_of(node_id):
    return node_id.partition("::")[0]


def entry_of(item):
    """Return the name of a test's entry. The tests that run alone have their own, because they run in another stage."""
    return file_of(item.nodeid) + ("::alone" if item.get_closest_marker("alone") else "")


def leave_meter():
    """Stop charging this process, and those that it starts from now on, to the current test."""
    if any(CONTROLLER.glob("quorate-costs-*")) and os.access(CONTROLLER, os.W_OK):
        (CONTROLLER / "cgroup.procs").write_text(str(os.getpid()))


class Meter:
    """A pytest plugin that adds the costs since the previous report to each report of this process."""

    def __init__(self):
        self._group = CONTROLLER / f"quorate-costs-{os.getpid()}"
        self._started = 0
        self._reported = Counter()
        self._is_over = threading.Event()
        self._sampler = threading.Thread(target=self._count_processes, name="costs", daemon=True)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self):
        if not os.access(CONTROLLER, os.W_OK):
            raise pytest.UsageError(f"--record-costs needs write access to {CONTROLLER}")
        self._group.mkdir(exist_ok=True)
        (self._group / "cgroup.procs").write_text(str(os.getpid()))
        self._sampler.start()
        try:
            return (yield)
        finally:
            self._is_over.set()
            self._sampler.join()
            with suppress(OSError):
                for pid in self._pids():
                    (CONTROLLER / "cgroup.procs").write_text(pid)
                self._group.rmdir()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        total = Counter(cpu_s=int((self._group / "cpuacct.usage").read_text()) / 1e9, processes=self._started)
        report.costs = entry_of(item), {**(total - self._reported), "wall_s": report.duration}
        self._reported = total
        return report

    def _pids(self):
        return set((self._group / "cgroup.procs").read_text().split())

    def _count_processes(self):
        known = self._pids()
        while not self._is_over.wait(SAMPLE_EVERY_S):
            with suppress(OSError):  # a test may have used up the file descriptors
                pids = self._pids()
                self._started, known = self._started + len(pids - known), pids


class Recorder:
    """A pytest plugin that stores the costs of the files that ran, and keeps the other entries."""

    def __init__(self, path):
        self._path = path
        self._costs = defaultdict(Counter)

    def pytest_runtest_logreport(self, report):
        if hasattr(report, "costs"):  # the report of a crashed worker has none
            entry, costs = report.costs
            self._costs[entry].update(costs)

    def pytest_sessionfinish(self, session):
        entries = load(self._path)
        for entry, costs in self._costs.items():
            entries[entry] = {name: round(costs[name]) for name in ("wall_s", "cpu_s", "processes")}
        existing = sorted(entry for entry in entries if (session.config.rootpath / file_of(entry)).exists())
        lines = ",\n".join(f" {json.dumps(entry)}: {json.dumps(entries[entry])}" for entry in existing)
        self._path.write_text(f"{{\n{lines}\n}}\n")
