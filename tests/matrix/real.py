"""Runs one cell of the failure matrix with real processes.

A task is held at its crash point, the fault is injected, and the task is followed until it ends. The ledger gives the
outcome, and the independent witness process gives the number of effects.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from quorate.cluster.client.client import Client
from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE
from quorate.cluster.local.dev_broker import START_S
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.task import NewTask, TaskState
from quorate.executor import Guarantee, encode_arguments
from tests.matrix.breakpoints import Held
from tests.matrix.cells import Cell, End, Ending, Fault
from tests.matrix.cluster import NAMES, Cluster
from tests.matrix.launcher import LEASE_S
from tests.matrix.points import Course, Who

REACHED_S = 40.0  # allows for the takeover from nodes that an earlier cell killed
ENDED_S = 60.0
PAUSED_S = (LEASE_S + 3.0, 25.0)  # (minimum, so that the session is closed; maximum, if no node takes over)
TRIES_MAX = 10
FIRST_STOP = "after-effect"  # where the first node is killed in the RECOVERY and DOUBT courses
WORKER_ENDS_S = LEASE_S + 2.0
SUBMIT_S = 40.0
ANY_KEY = 0
OPEN = (TaskState.WAITING, TaskState.RUNNING, TaskState.UNKNOWN)


class NotReached(Exception):
    """The task never reached the crash point, so the cell has no result."""


class WorkerOutlivedLease(Exception):
    """A worker was still running a claimed task after its paused node's lease had expired."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CellResult:
    """The result of a cell. `settled_s` is the time from the fault until the task ended or was in doubt."""

    key: int
    ending: Ending
    settled_s: float


@dataclass(slots=True, kw_only=True)
class _Submit:
    """A submit in its own thread, because the fault may hit the node that handles it."""

    client: Client
    task: NewTask
    key: int = 0
    error: str = ""
    _thread: threading.Thread | None = field(default=None)

    def start(self) -> None:
        self._thread = threading.Thread(target=self._run, name="submit", daemon=True)
        self._thread.start()

    def join(self) -> int:
        """Wait for the submit and return its key. Raises `NotReached`."""
        assert self._thread is not None
        self._thread.join(SUBMIT_S)
        if self._thread.is_alive() or self.error:
            raise NotReached(f"the submit failed: {self.error or 'no answer'}")
        return self.key

    def _run(self) -> None:
        try:
            [answer] = self.client.submit_tasks([self.task], timeout_s=SUBMIT_S)
        except QuorateError as error:
            self.error = str(error)
            return
        self.key, self.error = answer.key, answer.error or ""


def has_ended(client: Client, key: int) -> bool:
    """Return whether the task has ended or is in doubt. False without a key or an answer."""
    if not key:
        return False
    try:
        is_open = client.statuses([key])[0].state in OPEN
        return not is_open or bool(next(client.doubts([key])).doubts)
    except QuorateError:
        return False


class CellRunner:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def play(self, cell: Cell) -> CellResult:
        """Run one cell, and restart killed nodes afterwards. Raises `NotReached` or `WorkerOutlivedLease`."""
        self._cluster.start_missing()
        try:
            with self.at_the_point(cell) as (held, submit):
                began_s = time.monotonic()
                ended_s = self._inject(cell, held, submit)
                key = submit.join()
                end = self._await_end(key)
                settled_s = (ended_s or time.monotonic()) - began_s
        finally:
            self._cluster.start_missing()
        effects = self._cluster.effects(key)
        return CellResult(key=key, ending=Ending(end=end, effects=effects), settled_s=settled_s)

    # -- reaching the point

    @contextmanager
    def at_the_point(self, cell: Cell) -> Iterator[tuple[Held, _Submit]]:
        """Hold a task at the cell's point. If the leader is to be killed, try new tasks until another node has one."""
        cluster, is_leader_killed = self._cluster, cell.fault is Fault.LEADER_KILLED
        for _ in range(TRIES_MAX):
            leader = cluster.leader() if is_leader_killed else ""
            with cluster.client_of([name for name in NAMES if name != leader]) as client:
                submit = self._submit(cell, client)
                held = cluster.breakpoints.await_held(REACHED_S)
                try:
                    if held is not None and not (is_leader_killed and held.report.node == cluster.leader()):
                        yield held, submit
                        return
                finally:
                    if held is not None:
                        held.release()
                    cluster.stop_nowhere()
                submit.join()
                cluster.start_missing()
        raise NotReached(f"{cell.name}: {TRIES_MAX} tasks did not come there")

    def _submit(self, cell: Cell, client: Client) -> _Submit:
        cluster, point = self._cluster, cell.point
        # Skipping a whole group of keys puts each task in another partition than the last.
        key = ANY_KEY if point.name == "reserved" else client.reserve(TASK_KEY_GROUP_SIZE)[0]
        submit = _Submit(client=client, task=self._task(cell, key), key=key)
        if point.course in (Course.RECOVERY, Course.DOUBT):
            cluster.stop_at(FIRST_STOP, key, NAMES)
            submit.start()
            first = cluster.breakpoints.await_held(REACHED_S)
            if first is None:
                raise NotReached(f"{cell.name}: the first run did not come to its effect")
            cluster.kill([first.report.node])
            first.release()
            cluster.start(first.report.node)
            cluster.stop_at(point.name, key, NAMES)
        else:
            cluster.stop_at(point.name, key, NAMES)
            submit.start()
        return submit

    def _task(self, cell: Cell, key: int) -> NewTask:
        course = cell.point.course
        handler = cell.guarantee.value.replace("-", "_")
        order = {
            "witness": self._cluster.witness.address,
            "breakpoints": self._cluster.breakpoints.address,
            "fails": 1 if course in (Course.RETRY, Course.DEAD) else 0,
            "returns": course is Course.RESULT,
            "is_blind": course is Course.DOUBT,
        }
        if course is Course.DEAD:
            handler += "_tried_once"
        return NewTask(handler=handler, arguments=encode_arguments((order,), {}), key=key)

    # -- the fault

    def _inject(self, cell: Cell, held: Held, submit: _Submit) -> float | None:
        """Inject the cell's fault. Return the time at which the task ended, if that was already observed."""
        cluster, node = self._cluster, held.report.node
        match cell.fault:
            case Fault.WORKER_KILLED:
                os.kill(held.report.pid, signal.SIGKILL)
            case Fault.NODE_KILLED:
                cluster.kill([node])
            case Fault.NODE_PAUSED:
                return self._pause(cell, held, submit)
            case Fault.LEADER_KILLED:
                cluster.kill([cluster.leader()])
            case Fault.BROKER_KILLED:
                cluster.broker.kill()
                held.release()
                cluster.broker.restart(START_S)
            case Fault.ALL_KILLED:
                cluster.kill(NAMES)
                for name in NAMES:
                    cluster.start(name)
        held.release()
        return None

    def _pause(self, cell: Cell, held: Held, submit: _Submit) -> float | None:
        """Pause the node beyond its lease, until the other nodes have finished the task.

        Its workers keep running. One that has not started its effect must exit; one that has started it continues.
        """
        cluster, node = self._cluster, held.report.node
        cluster.send_signal(node, signal.SIGSTOP)
        began_s, ended_s = time.monotonic(), None
        is_claimed = cell.guarantee is not Guarantee.AT_LEAST_ONCE  # a run without a claim does not depend on the lease
        try:
            if cell.point.who is Who.WORKER and cell.point.name != "begun":
                held.release()
            elif cell.point.name == "begun" and is_claimed and not held.await_gone(WORKER_ENDS_S):
                raise WorkerOutlivedLease(f"{cell.name}: a worker outlived the lease of its node")
            with cluster.client_of([name for name in NAMES if name != node]) as client:
                least_s, most_s = PAUSED_S
                while (paused_s := time.monotonic() - began_s) < most_s:
                    if ended_s is None and has_ended(client, submit.key):
                        ended_s = time.monotonic()
                    if paused_s >= least_s and ended_s is not None:
                        break
                    time.sleep(0.1)
        finally:
            cluster.send_signal(node, signal.SIGCONT)
        held.release()
        return ended_s

    # -- the end

    def _await_end(self, key: int) -> End:
        end: End | None = None

        def has_ended() -> bool:
            nonlocal end
            end = self._cluster.end_of(key)
            return end is not None

        self._cluster.wait_until(has_ended, ENDED_S, f"the end of key {key}")
        assert end is not None
        return end
