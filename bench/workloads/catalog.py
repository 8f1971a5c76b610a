"""The workloads of `bench.workloads`, and the fixed pools that each is compared with.

The largest pools are the node's own default limits: 256 coroutines, 256 threads and 64 processes.
"""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass

from bench.handlers.real_handlers import PROGRAM_MB
from quorate.executor.running.system.gauges import cores
from quorate.executor.scheduling.capacity.pressure import MEMORY_SHARE_LOW

CORES = cores()
MEMORY_MB = 10_000
# A pool may fill as much of the memory as the node does. Each of its programs has an interpreter and a worker too.
PROGRAMS_MAX = int(MEMORY_SHARE_LOW * MEMORY_MB / (PROGRAM_MB + 15))
MIXED_S = 40.0


@dataclass(frozen=True, slots=True)
class Workload:
    """A handler of `real_handlers.py`, with the service of `http_service.py` that it calls.

    Attributes:
        sizes: The fixed pools to try, the likely best first.
        tasks: More than can finish in time.
        mixed_size: Its pool when all workloads run together. These pools add up to the node's default limits. 0 leaves it out.
        needs_machine: It is limited by CPU or memory, so its pools must be tried one after another.
        running_max: Twice what its service can use.
    """

    handler: str
    service: str
    sizes: tuple[int, ...]
    _: KW_ONLY
    tasks: int
    mixed_size: int
    seconds: float = 15.0
    needs_machine: bool = False
    running_max: int | None = None


WORKLOADS = {
    "scraper": Workload("scrape", "pages", (256, 128), tasks=10_000, mixed_size=70),
    "uneven_calls": Workload("call_uneven", "uneven", (256, 128), tasks=3_000, mixed_size=70, seconds=40),
    "httpx_client": Workload(
        "call_with_httpx", "uneven", (256, 128), tasks=3_000, mixed_size=0, seconds=40, needs_machine=True
    ),
    "slow_threads": Workload("call_in_thread", "slow", (256, 128), tasks=2_000, mixed_size=256, seconds=40),
    "long_tail": Workload("call_blocking", "long_tail", (64, 32), tasks=6_000, mixed_size=22),
    "queueing_service": Workload(
        "call_queueing", "queueing", (40, 20, 256), tasks=7_000, mixed_size=26, running_max=40
    ),
    "hanging_service": Workload("call_hanging", "hanging", (20, 40, 256), tasks=10_000, mixed_size=20, running_max=40),
    "capacity_drop": Workload("call_dropping", "dropping", (256, 32), tasks=25_000, mixed_size=70, seconds=90),
    "fetch_and_parse": Workload(
        "fetch_and_parse", "even", (16 * CORES, 8 * CORES, 64), tasks=3_000 * CORES, mixed_size=0, needs_machine=True
    ),
    "program": Workload(
        "compress", "", (CORES, 2 * CORES), tasks=500 * CORES, mixed_size=1, seconds=25, needs_machine=True
    ),
    "blas": Workload("multiply", "", (CORES, 1), tasks=1_000 * CORES, mixed_size=1, seconds=25, needs_machine=True),
    "memory": Workload("hold_memory", "", (PROGRAMS_MAX,), tasks=1_000, mixed_size=20, seconds=40, needs_machine=True),
    "model": Workload("infer", "even", (1,), tasks=300, mixed_size=1, running_max=1),
    "large_model": Workload("infer_large", "even", (1,), tasks=300, mixed_size=0, needs_machine=True, running_max=1),
}
