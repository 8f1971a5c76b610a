"""When the Raft thread fails or stops, calls fail instead of hanging, and the owner is notified."""

import threading
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus import ConsensusError, KeyService
from quorate.consensus.replica.raft_thread import STEP_S
from tests.timing import assert_fast_once, timed


def test_a_journal_write_failure_stops_the_service_and_calls_on_failure(tmp_path: Path) -> None:
    told = threading.Event()
    service = KeyService(free_addresses(1)[0], [], tmp_path, on_failure=lambda _error: told.set())
    service.start()
    try:
        service.wait_ready(20)
        service._started().replica.raft.log.journal._file.close()  # what a lost disk does to the next write
        with pytest.raises(ConsensusError):
            service.reserve(10)
        assert told.wait(10)
        with pytest.raises(ConsensusError, match="not running"):
            service.reserve(10)
    finally:
        service.stop()


def test_a_single_node_replies_as_soon_as_its_write_is_durable(tmp_path: Path) -> None:
    """No peer's reply wakes the Raft thread, so each call could end up waiting for the next timer."""
    with KeyService(free_addresses(1)[0], [], tmp_path) as service:
        assert_fast_once(timed(lambda: [service.barrier() for _ in range(20)]), below_s=20 * STEP_S / 2)


def test_a_call_that_races_with_shutdown_is_refused(tmp_path: Path) -> None:
    service = KeyService(free_addresses(1)[0], [], tmp_path)
    service.start()
    try:
        service.wait_ready(20)
        raft = service._started()
        raft.stop()
        raft._stopping.clear()  # as seen by a caller that checked just before the stop
        with pytest.raises(ConsensusError, match="has stopped"):
            service.reserve_future(1).result(10)
    finally:
        service.stop()


def test_the_service_outlives_the_thread_that_started_it(tmp_path: Path) -> None:
    service = KeyService(free_addresses(1)[0], [], tmp_path)
    starter = threading.Thread(target=service.start)
    starter.start()
    starter.join(20)
    assert not starter.is_alive()
    try:
        service.wait_ready(20)
        assert service.reserve(1).start == 1
    finally:
        service.stop()
