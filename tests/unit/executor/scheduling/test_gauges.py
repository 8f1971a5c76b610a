"""What the machine says of itself, as its kernels and containers say it, and where they say nothing or nonsense."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from quorate.executor.running.system import gauges
from quorate.executor.running.system.control_groups import ControlGroups
from quorate.executor.running.system.gauges import Gauges

MIB = 1 << 20
HIERARCHIES = (Path("/sys/fs/cgroup/memory"), Path("/sys/fs/cgroup"))  # of cgroup v1, and of v2


class Machine:
    """The files of a kernel, in a directory of the test."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.proc = folder, folder / "proc"
        self.proc.mkdir()

    def mounts(self, *lines: str) -> None:
        (self.proc / "mountinfo").write_text("".join(f"{line}\n" for line in lines).replace("AT", str(self.folder)))

    def groups(self, *lines: str) -> None:
        (self.proc / "cgroup").write_text("".join(f"{line}\n" for line in lines))

    def write(self, level: str, **files: str | int) -> None:
        (self.folder / level).mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (self.folder / level / name.replace("__", ".")).write_text(f"{text}\n")

    def seen(self) -> ControlGroups:
        return ControlGroups(self.proc)


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


@pytest.fixture
def unified(machine: Machine) -> Machine:
    """A systemd unit in a slice."""
    machine.mounts(
        "23 1 0:22 / /proc rw - proc proc rw", "30 23 0:26 / AT/v2 rw,nosuid - cgroup2 cgroup2 rw,nsdelegate"
    )
    machine.groups("0::/system.slice/quorate.service")
    machine.write("v2/system.slice/quorate.service")
    return machine


def test_a_unit_has_the_limits_of_systemd_and_those_of_its_slice(unified: Machine) -> None:
    unit, slice_ = "v2/system.slice/quorate.service", "v2/system.slice"
    assert unified.seen().cores() is None
    assert list(unified.seen().memory()) == []
    unified.write(unit, cpu__max="150000 100000", memory__max=800 * MIB, memory__high="max", memory__current=600 * MIB)
    unified.write(unit, memory__stat=f"anon 1\ninactive_file {200 * MIB}\nactive_file 7")
    unified.write(slice_, cpu__max="max 100000", memory__max="max", memory__current=5)
    assert unified.seen().cores() == 1.5
    assert list(unified.seen().memory()) == [(400 * MIB, 800 * MIB)]
    unified.write(slice_, cpu__max="100000 100000", memory__high=700 * MIB, memory__current=650 * MIB)
    assert unified.seen().cores() == 1.0
    assert list(unified.seen().memory()) == [(400 * MIB, 800 * MIB), (650 * MIB, 700 * MIB)]


def test_pressure_is_that_of_the_own_group(unified: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    unified.write("", pressure="some avg10=70.00 avg60=1.00 avg300=0.00 total=1")
    monkeypatch.setattr(gauges, "PRESSURE", unified.folder / "pressure")
    assert Gauges(unified.seen()).cpu_pressure() == 70.0
    unified.write(
        "v2/system.slice/quorate.service",
        cpu__pressure="some avg10=12.50 avg60=1.00 avg300=0.00 total=1\nfull avg10=0.00",
    )
    assert Gauges(unified.seen()).cpu_pressure() == 12.5
    unified.write("v2/system.slice/quorate.service", cpu__pressure="")
    assert Gauges(unified.seen()).cpu_pressure() == 0.0


def test_a_container_of_version_1_sees_its_own_group_where_the_hierarchy_is_mounted(machine: Machine) -> None:
    machine.mounts(
        "33 32 0:30 /docker/4f AT/cpu rw,relatime - cgroup cgroup rw,cpu,cpuacct",
        r"36 32 0:33 /docker/4f AT/with\040space/memory rw,relatime - cgroup cgroup rw,memory",
    )
    machine.groups("4:memory:/docker/4f", "2:cpu,cpuacct:/docker/4f", "1:name=systemd:/docker/4f", "0::/")
    machine.write("cpu", cpu__cfs_quota_us=-1, cpu__cfs_period_us=100_000)
    machine.write("with space/memory", memory__limit_in_bytes=512 * MIB, memory__usage_in_bytes=300 * MIB)
    assert machine.seen().cores() is None
    assert list(machine.seen().memory()) == [(300 * MIB, 512 * MIB)]
    machine.write("cpu", cpu__cfs_quota_us=250_000)
    machine.write("with space/memory", memory__stat=f"inactive_file 1\ntotal_inactive_file {100 * MIB}")
    assert machine.seen().cores() == 2.5
    assert list(machine.seen().memory()) == [(200 * MIB, 512 * MIB)]


def test_a_group_whose_path_is_the_hosts_has_the_limits_that_can_be_seen(machine: Machine) -> None:
    machine.mounts("30 23 0:26 / AT/v2 ro - cgroup2 cgroup rw")
    machine.groups("0::/../../kubepods.slice/pod1/c1")
    machine.write("v2", memory__max=100 * MIB, memory__current=MIB)
    assert list(machine.seen().memory()) == [(MIB, 100 * MIB)]


@pytest.mark.parametrize(("quota", "at_most"), [("100000", 1), ("10000", 1), ("max", 10_000), ("nonsense", 10_000)])
def test_cores_are_bounded_by_affinity_and_quota(unified: Machine, quota: str, at_most: int) -> None:
    unified.write("v2", cpu__max=f"{quota} 100000")
    assert gauges.cores(unified.seen()) == min(len(os.sched_getaffinity(0)), at_most)


def test_a_machine_without_groups_has_its_own_bounds(tmp_path: Path) -> None:
    groups = ControlGroups(tmp_path)
    assert gauges.cores(groups) == len(os.sched_getaffinity(0))
    assert list(groups.memory()) == []
    assert 0 < Gauges(groups).memory(0).share < 1


def test_pages_that_runners_share_and_memory_of_others_do_not_make_a_node_short(unified: Machine) -> None:
    total = psutil.virtual_memory().total
    assert Gauges(unified.seen()).memory(4 * total).share < 1, "four runners that share one large model"
    unified.write("v2", memory__max=100_000 * MIB, memory__current=99_000 * MIB)
    assert Gauges(unified.seen()).memory(0).share < 0.5, "a neighbour in the group of a parent"
    assert Gauges(unified.seen()).memory(98_000 * MIB).share > 0.9


def test_all_processes_of_a_container_count_even_if_they_have_left_the_workers(machine: Machine) -> None:
    machine.groups("0::/")
    machine.mounts("1 0 0:1 / AT/v2 rw - cgroup2 cgroup2 rw")
    machine.write("v2", memory__max=2_000 * MIB, memory__current=1_900 * MIB, memory__stat=f"anon {1_800 * MIB}")
    assert Gauges(machine.seen()).memory(200 * MIB) == (1_800 * MIB, 2_000 * MIB)


@pytest.mark.parametrize("version", [1, 2])
def test_the_shared_memory_of_a_container_counts(machine: Machine, version: int) -> None:
    if version == 2:
        machine.groups("0::/")
        machine.mounts("1 0 0:1 / AT/group rw - cgroup2 cgroup2 rw")
        stat = f"anon {400 * MIB}\nshmem {1_500 * MIB}"
        machine.write("group", memory__max=2_000 * MIB, memory__current=1_950 * MIB, memory__stat=stat)
    else:
        machine.groups("4:memory:/")
        machine.mounts("1 0 0:1 / AT/group rw - cgroup cgroup rw,memory")
        stat = f"total_rss {400 * MIB}\ntotal_shmem {1_500 * MIB}"
        machine.write(
            "group", memory__limit_in_bytes=2_000 * MIB, memory__usage_in_bytes=1_950 * MIB, memory__stat=stat
        )
    assert Gauges(machine.seen()).memory(200 * MIB) == (1_900 * MIB, 2_000 * MIB)


def test_the_users_memory_limit_applies_to_the_executors_own_processes(tmp_path: Path) -> None:
    used_bytes, limit_bytes = Gauges(ControlGroups(tmp_path), memory_mb=1_000).memory(900 * MIB)
    assert (used_bytes > 900 * MIB, limit_bytes) == (True, 1_000 * MIB)


@pytest.mark.parametrize("root", [root for root in HIERARCHIES if os.access(root / "cgroup.procs", os.W_OK)], ids=str)
def test_a_real_group_is_found_by_the_process_in_it(root: Path) -> None:
    """A group of cgroup v2 has a memory limit only if its parent enables that controller, which a container may not."""
    group = root / f"quorate-test-{os.getpid()}"
    group.mkdir()
    try:
        expected = [str(file) for file in group.glob("cpu.pressure")]
        for limit in (*group.glob("memory.limit_in_bytes"), *group.glob("memory.max")):
            limit.write_text(str(300 * MIB))
            expected.append(f", {300 * MIB})")
        if not expected:
            pytest.skip(f"a new group in {root} has neither a memory limit nor CPU pressure")
        program = (
            "import os, sys; open(sys.argv[1] + '/cgroup.procs', 'w').write(str(os.getpid()));"
            "from quorate.executor.running.system.control_groups import ControlGroups; groups = ControlGroups();"
            "print(*groups.memory(), groups.cpu_pressure_file())"
        )
        said = subprocess.run(
            [sys.executable, "-c", program, group], capture_output=True, text=True, timeout=60, check=True
        )
        assert [text for text in expected if text not in said.stdout] == []
    finally:
        group.rmdir()
