"""Shared fixtures (brokers, clusters and topics), the isolation and timeouts of tests, and the rule that CI skips nothing.

A test calls `pytest.skip` if the machine lacks something that it needs. With QUORATE_REQUIRE_ALL=1, every skipped test or
module fails instead. $QUORATE_KAFKA names a running broker to use instead of starting one.
"""

from __future__ import annotations

import gc
import os
import shutil
import tempfile
from collections.abc import Generator, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import psutil
import pytest

from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.kafka_jars import BrokerError, find_java, kafka_jars
from tests import costs, cpu_shares, hypothesis_profiles, scheduling, shared_broker, waiting
from tests.clusters import PLACES, Clusters

pytest_plugins = ["tests.kinds"]

REQUIRE_ALL = os.environ.get("QUORATE_REQUIRE_ALL") == "1"
BACKGROUND_TIMEOUT_S = 4000  # a test in the background may get no CPU time until all others have ended
BROKER_FOLDER = pytest.StashKey[Path]()
CPU_GROUPS = pytest.StashKey[Path]()
HAS_FAILED = pytest.StashKey[bool]()

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)

hypothesis_profiles.load_profile("ci" if REQUIRE_ALL else "dev")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-costs", action="store_true", help="update tests/costs.json")
    parser.addoption("--busy-workers", type=int, help="the other workers run only files that mostly wait")
    parser.addoption("--background", action="store_true", help="the workers use only CPU time that is otherwise idle")
    parser.addoption("--seed", type=int, help="run only the simulations that take `first_seed`, from this seed on")


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):  # a worker of pytest-xdist
        config.stash[BROKER_FOLDER] = Path(config.workerinput["broker_folder"])
        config.stash[CPU_GROUPS] = Path(config.workerinput["cpu_groups"])
        os.setsid()
        group = Path(f"{config.stash[CPU_GROUPS]}-{config.workerinput['workerid']}")
        cpu_shares.join(group, os.getpid())
        if config.getoption("--background"):
            cpu_shares.use_idle_time_only(group)
    else:
        folder = config.stash[BROKER_FOLDER] = Path(tempfile.mkdtemp(prefix="quorate-tests-kafka-"))
        stack = ExitStack()
        groups = cpu_shares.managed_groups(folder.name, has_workers=bool(config.getoption("numprocesses", None)))
        config.stash[CPU_GROUPS] = stack.enter_context(groups)
        config.add_cleanup(stack.close)  # runs last, when the broker has exited
        config.add_cleanup(partial(shared_broker.remove, folder))
        if config.getoption("--record-costs"):
            config.pluginmanager.register(costs.Recorder(costs.RECORDED))
    if config.getoption("--record-costs"):
        config.pluginmanager.register(costs.Meter())


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> scheduling.CoreScheduling | None:
    busy_workers = config.getoption("--busy-workers")
    return scheduling.CoreScheduling(config, log, costs.load(costs.RECORDED), busy_workers) if busy_workers else None


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    node.workerinput["broker_folder"] = str(node.config.stash[BROKER_FOLDER])
    node.workerinput["cpu_groups"] = str(node.config.stash[CPU_GROUPS])


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--seed") is not None:
        items[:] = [item for item in items if "first_seed" in item.fixturenames]
    scheduling.sort_longest_first(items, costs.load(costs.RECORDED))
    if config.getoption("--background"):
        for item in items:
            item.add_marker(pytest.mark.timeout(BACKGROUND_TIMEOUT_S), append=False)


@pytest.fixture
def first_seed(request: pytest.FixtureRequest) -> int:
    """Return 0, or the new seed that `make explore` tries. Only the fixed seeds are known to reach every rare case."""
    return request.config.getoption("--seed") or 0


@pytest.fixture(scope="module", autouse=True)
def short_garbage_collections() -> None:
    """Exempt the collected tests and imported modules, or a full collection stalls all threads for over half a second."""
    gc.collect()
    gc.freeze()


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_timeout_set_timer(settings: Any) -> Generator[None, object, object]:
    is_set = yield
    waiting.record_timeout(settings.timeout)
    return is_set


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call() -> None:
    waiting.restart_timeout()  # the first test of a file does not pay for starting its cluster


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, None, None]:
    """After a failure, discard the fixtures that tests share, such as a cluster with leftover tasks or a dead node."""
    waiting.restart_timeout()
    is_clean = False
    try:
        yield
        is_clean = not item.stash.get(HAS_FAILED, False)
    finally:
        if not is_clean:
            item.session._setupstate.teardown_exact(item.session)  # pytest has no public call for this


@pytest.fixture(scope="session")
def kafka_parts() -> None:
    """Skip if Kafka's jars or Java are not available. A broker that then does not start is a failure."""
    try:
        kafka_jars()
        find_java()
    except BrokerError as missing:
        pytest.skip(str(missing))


@pytest.fixture(scope="session")
def kafka(request: pytest.FixtureRequest) -> str:
    """Return the address of the broker that all tests share. Use it with `topic_prefix`, and do not stop it."""
    stash = request.config.stash
    if not (address := os.environ.get("QUORATE_KAFKA")):
        request.getfixturevalue("kafka_parts")
        address = shared_broker.start_or_attach(stash[BROKER_FOLDER], Path(f"{stash[CPU_GROUPS]}-broker"))
    return address


@pytest.fixture
def broker(kafka_parts: None, tmp_path: Path) -> Iterator[DevBroker]:
    """Start a broker for this test alone, which the test may kill and restart."""
    own = DevBroker(tmp_path / "broker")
    try:
        own.start()
        yield own
    finally:
        own.kill()


@pytest.fixture
def clusters(kafka: str, tmp_path: Path) -> Iterator[Clusters]:
    """Yield a factory of clusters for this test alone."""
    with Clusters(tmp_path, kafka) as factory:
        yield factory


@pytest.fixture(scope="module")
def module_clusters(kafka: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clusters]:
    """Yield a factory of clusters that the tests of a module share."""
    with Clusters(tmp_path_factory.mktemp("shared"), kafka) as factory:
        yield factory


@pytest.fixture(scope="module", params=PLACES)
def clusters_of_each_layout(request, kafka, tmp_path_factory):
    """Like `module_clusters`, but once with the handlers on the voters, and once on workers."""
    with Clusters(tmp_path_factory.mktemp("shared"), kafka, request.param) as factory:
        yield factory


@pytest.fixture
def topic_prefix(request: pytest.FixtureRequest) -> Iterator[str]:
    """Yield a unique prefix for topics and groups, and then delete its topics from the shared broker."""
    shared = request.getfixturevalue("kafka") if "kafka" in request.fixturenames else None
    prefix = shared_broker.unique_prefix()
    yield prefix
    if shared is not None:
        shared_broker.delete_topics(shared, prefix)


def _fail_if_skipped(report: Report) -> Report:
    if REQUIRE_ALL and report.skipped and not hasattr(report, "wasxfail"):  # an expected failure also counts as skipped
        path, line, reason = report.longrepr
        report.outcome = "failed"
        report.longrepr = f"{reason} ({path}:{line}), but QUORATE_REQUIRE_ALL=1 allows no skips"
    return report


def _machine_state() -> str:
    """Describe the load and the free space, which tell a defect from a timeout on a starved machine."""
    free_mb = shutil.disk_usage(tempfile.gettempdir()).free >> 20
    lines = [
        f"load {os.getloadavg()[0]:.1f}, {psutil.virtual_memory().percent}% of memory used, {free_mb} MB of disk free"
    ]
    for path in sorted(Path("/proc/pressure").glob("*")):
        with suppress(OSError):  # the kernel may have pressure stall information turned off
            lines.append(f"{path.name} pressure: {path.read_text().splitlines()[0]}")
    return "\n".join(lines)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "call":  # a fixture that cannot start is not tried again for each test
        item.stash[HAS_FAILED] = report.failed
    if report.failed:
        report.sections.append(("machine at the time of the failure", _machine_state()))
    return _fail_if_skipped(report)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _fail_if_skipped((yield))
