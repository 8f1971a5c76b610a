"""A node's executor: the real `Executor` and its main loop, turned by the virtual clock, with simulated workers."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from quorate.cluster.node.dispatch.holds import filling
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.executor import Answer, Executor, Fault, Outcome, Status, Task, encode_value
from quorate.executor.engine import owner_commands, owner_thread
from quorate.executor.handlers.guarantee import checked_handler
from quorate.executor.retries import as_shared
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.ipc.slot_table import LEASE_MARGIN_S
from quorate.executor.running.runners.exit_statuses import LEASE_EXPIRED, KillReason, statuses_after_exit
from quorate.executor.running.runners.messages import (
    TaskCost,
    TasksDone,
    TasksEnded,
    TasksLogged,
    TasksRecalled,
    WorkerReady,
)
from quorate.executor.running.runners.runner import Runner
from quorate.executor.running.system import gauges
from quorate.executor.running.worker_process.lease_watch import LEASE_CHECK_S
from quorate.executor.scheduling.pools.instructions import Start
from quorate.executor.values.stats import MemoryUse
from quorate.executor.values.task import Sample
from tests.dispatch.scenario import POISON, SPECIAL
from tests.dispatch.sites import Moment
from tests.dispatch.task_logs import FIRST, LAST

if TYPE_CHECKING:
    from tests.dispatch.guest import Guest
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

TURN_S = 0.0002
START_S = 0.005
OUTAGE_CALL_S = 0.002
ERROR = Outcome(0, 0, Status.FAILED, error="ValueError: simulated", fault=Fault(("builtins.ValueError",)))
MEMORY_BYTES = 1 << 40


def replace_the_machine(stack: ExitStack, clock: Any) -> None:
    """Give the executor's main loop the virtual clock, and no processes, sockets or gauges."""
    for owner, name, value in (
        (owner_thread, "time", clock),
        (owner_commands, "time", clock),
        (owner_thread, "RunnerSupervisor", lambda *_: Supervisor()),
        (owner_thread, "Gauges", lambda **_: None),
        (owner_thread, "parse_message", lambda message: message),
        (gauges, "cores", lambda: 4),
    ):
        stack.enter_context(patch.object(owner, name, value))


def callbacks_of(node: Node) -> dict[str, Any]:
    inbox, logs = node.inbox, node.logs
    callbacks = {"on_outcomes": partial(logs.pass_on, receiver=inbox.ended), "on_log": partial(logs.add, node.name)}
    callbacks |= {"on_done": inbox.done, "on_run_times": inbox.ran}
    return callbacks | {"on_costs": inbox.corrected, "on_capacity": inbox.wake}


class Workers(Executor):
    """Remote workers outlive their node. They finish their calls, as far as the lease allows."""

    def __init__(self, world: World, node: Node | Guest, callbacks: dict[str, Any]) -> None:
        super().__init__(workers=world.scenario.slots, gather_gap_s=filling.GATHER_GAP_S, **callbacks)
        self.world, self.node = world, node
        declared = world.handlers.values() if node.has_handlers else ()
        self.declared = tuple(each for each in declared if node.is_special or each.name != SPECIAL)
        self.is_remote = node.name in world.scenario.remote
        self.supervisor = self._owner.supervisor
        self.supervisor.workers = self
        self.is_short_of_memory = self.are_failing = False
        self._owner._gauges = SimpleNamespace(
            memory=lambda _: MemoryUse(int(0.9 * MEMORY_BYTES) * self.is_short_of_memory, MEMORY_BYTES),
            cpu_pressure=lambda: 0.0,
        )
        self._turn_s = float("inf")
        self._intake._wake = self.turn_soon
        self._intake.open(threading.current_thread())
        self.turn_soon()

    def __len__(self) -> int:
        return self._intake.unfinished_tasks

    @property
    def running(self) -> list[int]:
        """The keys whose handler is being called."""
        return [run.key for run in self.world.invariants.runs if run.node is self.node]

    def offer(self, tasks: Sequence[Task]) -> None:
        """Return a few tasks at random, as a real executor does when they cannot start after all."""
        self.world.invariants.offered(self.node, tasks)
        self.world.step(self.node)
        returned = [task for task in tasks if self.world.chance.random() < self.world.scenario.returns]
        if returned:
            self.node.inbox.put([Outcome(task.seq, task.key, Status.RETURNED) for task in returned])
        if kept := [task for task in tasks if task not in returned]:
            super().offer(kept)

    def begin_to_stop(self) -> None:
        self._intake.post(partial(self._owner.commands.stop, 600.0))

    def close(self) -> None:
        self._intake.release()
        for worker in self.supervisor.runners.values():
            worker.lose_node()

    def turn_soon(self, wait_s: float = TURN_S) -> None:
        if (at := self.world.now + wait_s) < self._turn_s:
            self._turn_s = at
            self.world.at(at, partial(self._turn, at), self.node)

    def _turn(self, at: float) -> None:
        if at == self._turn_s:
            self._turn_s = float("inf")
            self._owner._turn()
            self.turn_soon(max(TURN_S, self._owner._wait_s()))


class Supervisor:
    """Stands in for `RunnerSupervisor`."""

    workers: Workers
    lease, until_s = 0, 0.0

    def __init__(self) -> None:
        self.runners: dict[int, Worker] = {}
        self.received: list[tuple[Runner, Any]] = []

    def start(self, request: Start, now: float) -> None:
        self.runners[request.runner] = Worker(self.workers, request)

    def set_lease(self, lease: int, until_s: float) -> None:
        self.lease, self.until_s = lease, until_s

    @property
    def has_exiting_runners(self) -> bool:
        return any(not runner.is_alive for runner in self.runners.values())

    def take_exited(self, now: float) -> list[Runner]:
        return [self.runners.pop(number) for number, runner in list(self.runners.items()) if not runner.is_alive]

    def wait(self, *_: object) -> None: ...

    write = ensure_fork_server = wait


class Worker(Runner):
    """A worker process. A *call* is one task, or all tasks of one message for a batch handler."""

    how_it_ended = "simulated"
    is_alive, paused_until_s = True, 0.0

    def __init__(self, workers: Workers, start: Start) -> None:
        super().__init__(start.runner, f"worker {start.runner}", start.source, start.slots)
        self.form, self._workers, self._world = start.form, workers, workers.world
        self._waiting: deque[dict[int, Task]] = deque()
        self._calls: list[tuple[dict[int, Task], float]] = []
        self._cancelled: set[int] = set()
        ready = partial(self._report, WorkerReady(handlers=workers.declared))
        self._world.after(START_S, self.kill_as_crash if workers.are_failing else ready, self)

    @property
    def is_idle(self) -> bool:
        return not (self._calls or self._waiting)

    def send(self, first: int, tasks: Sequence[Task]) -> None:
        numbered = dict(enumerate(tasks, first))
        declared = self._world.handlers.get(tasks[0].handler)
        is_one_call = declared is not None and declared.batch is not None
        self._waiting += [numbered] if is_one_call else [{number: task} for number, task in numbered.items()]
        self._world.after(0.0, self._start_calls, self)

    def recall(self, numbers: Sequence[int]) -> None:
        if found := [number for call in self._waiting for number in numbers if call.pop(number, None)]:
            self._report(TasksRecalled(numbers=found))

    def cancel(self, number: int, *, is_shutdown: bool = False) -> None:
        """Interrupt a call once all of its tasks are cancelled."""
        self._cancelled.add(number)
        for call, _ in self._calls:
            is_stubborn = any(self._world.submits[task.key].is_stubborn for task in call.values())
            if self._cancelled.issuperset(call) and not is_stubborn:
                self._world.after(0.001, partial(self._end, call, Outcome(0, 0, Status.CANCELLED)), self)

    def drain(self, now: float) -> None:
        self.drain_started_at_s = now
        self._world.after(0.0, self._start_calls, self)

    def set_lease(self, lease: int, until_s: float) -> None: ...

    def announce_shutdown(self, numbers: Sequence[int], exit_by_s: float) -> None: ...

    def lose_node(self) -> None:
        self._waiting.clear()
        if not self._workers.is_remote:
            self.kill_as_crash()

    def resize(self, slots: int) -> None:
        self.slots = slots

    def kill(self, why: KillReason) -> None:
        self.killed = self.killed or why
        self.kill_as_crash()

    def kill_as_crash(self) -> None:
        if self.is_alive:
            self.is_alive = False
            for call, _ in self._calls:
                self._stopped(call.values(), has_failed=self._workers.node.is_alive)
            self._workers.turn_soon()

    def running(self) -> list[tuple[int, float]]:
        return [(number, since_s) for call, since_s in self._calls for number in call]

    def final_statuses(self, unanswered: Iterable[int]) -> list[tuple[int, Status]]:
        return statuses_after_exit(unanswered, last_started=0, running=dict(self.running()), killed=self.killed)

    def close(self) -> None: ...

    def _report(self, message: object) -> None:
        if self.is_alive:
            self._workers.supervisor.received.append((self, message))
            self._workers.turn_soon()

    def _emit(self, call: dict[int, Task], value: str) -> None:
        if logs := self._world.logs.emitted(call, value):
            self._report(TasksLogged(logs=logs))

    def _start_calls(self) -> None:
        while self.is_alive and self._waiting and len(self._calls) < (1 if self.form.is_single else self.slots):
            call = self._waiting.popleft()
            refused = {number: status for number, task in call.items() if (status := self._refusal(task))}
            if refused:
                self._report(TasksEnded(rows=[_row(each, Outcome(0, 0, status)) for each, status in refused.items()]))
            if call := {number: task for number, task in call.items() if number not in refused}:
                self._start(call)
        if self.drain_started_at_s is not None and not (self._waiting or self._calls):
            self.kill_as_crash()

    def _refusal(self, task: Task) -> Status | None:
        if 0 < task.expires_ms <= self._world.wall_ms:
            return Status.EXPIRED
        return None if self.may_start(task) else Status.RETURNED

    def may_start(self, task: Task) -> bool:
        return self._is_leased(task)

    def _is_leased(self, task: Task) -> bool:
        node = self._workers.supervisor
        return not task.lease or (task.lease == node.lease and self._world.now < node.until_s - LEASE_MARGIN_S)

    def watch_lease(self, call: dict[int, Task]) -> None:
        """Exit if a call outlives its lease, as `LeaseWatch` does."""
        if any(each is call for each, _ in self._calls):
            self._world.after(LEASE_CHECK_S, partial(self.watch_lease, call), self)
            if not all(map(self._is_leased, call.values())):
                self._world.invariants.checks["run outlived its lease"] += 1
                self.kill(LEASE_EXPIRED)

    def check(self, call: dict[int, Task], key: int) -> None:
        world = self._world
        answer = Answer.DONE if world.invariants.effects[key] else Answer.NOT_DONE
        if world.chance.random() < world.submits[key].unknown:
            answer = Answer.UNKNOWN
        answered = Outcome(0, 0, Status.DONE, result=encode_value([answer.value, ""]))
        world.after(0.001, partial(self._end, call, answered), self)
        world.reach(self._workers.node, Moment.CHECKING)

    def _start(self, call: dict[int, Task]) -> None:
        world, node, first = self._world, self._workers.node, next(iter(call.values()))
        self._calls.append((call, world.now))
        if checked_handler(first.handler) is not None:
            world.progress.called(node, first.handler)
            self.check(call, first.key)
            return
        world.trace(f"{node.name} starts {[(task.key, task.attempt, task.lease) for task in call.values()]}")
        world.invariants.called(node, list(call.values()))
        self._emit(call, FIRST)
        if node.is_guest:
            world.invariants.acknowledgments.acknowledge_some(node, call.values())
        if any(task.lease for task in call.values()):
            self.watch_lease(call)
        run_s = max(world.submits[task.key].run_s for task in call.values())
        bad = next((task for task in call.values() if world.invariants.must_fail(task.key)), None)
        timeout_s = world.handlers[first.handler].timeout_s
        if first.handler == POISON:
            world.after(run_s, partial(self._kill_node, call), self)
        elif first.handler in world.down:
            world.after(OUTAGE_CALL_S, partial(self._end, call, ERROR), self)
        elif fault := world.invariants.dependencies.replacement(
            first.key, decode_envelope(node.record(first.key).value)
        ):
            world.after(
                run_s, partial(self._end, call, Outcome(0, 0, Status.FAILED, error="replaced", fault=fault)), self
            )
        elif bad is None:
            world.after(world.jitter(run_s), partial(self.take_effect, call), self)
            world.after(run_s, partial(self._end, call, None), self)
        else:
            world.invariants.own_failures[bad.key] += len(call) == 1
            match world.submits[bad.key].fails_by:
                case "raise late":
                    world.after(0.0, partial(self.take_effect, call), self)
                    world.after(run_s, partial(self._end, call, ERROR), self)
                case "crash":
                    world.after(run_s, self.kill_as_crash, self)
                case "hang" if timeout_s is not None:
                    world.after(timeout_s, partial(self._end, call, Outcome(0, 0, Status.TIMED_OUT)), self)
                case _:
                    world.after(run_s, partial(self._end, call, ERROR), self)
        world.reach(node, Moment.STARTED)

    def take_effect(self, call: dict[int, Task]) -> None:
        if any(each is call for each, _ in self._calls):
            self._world.reach(self._workers.node, Moment.BEFORE_EFFECT)
            if self.is_alive:
                for task in call.values():
                    self._world.invariants.took_effect(task.key)
                self._world.reach(self._workers.node, Moment.AFTER_EFFECT)

    def _kill_node(self, call: dict[int, Task]) -> None:
        if any(each is call for each, _ in self._calls):
            self._world.invariants.killed_its_node(next(iter(call.values())).key)
            node = self._workers.node
            (self._world.guest_changes.crash_guest if node.is_guest else self._world.changes.crash)(node)
            self.kill_as_crash()

    def _end(self, call: dict[int, Task], outcome: Outcome | None) -> None:
        """End a call with this outcome for all of its tasks, or successfully."""
        world, since_s = self._world, next((at for each, at in self._calls if each is call), None)
        if since_s is None or not self.is_alive:
            return
        self._calls = [each for each in self._calls if each[0] is not call]
        self._stopped(call.values(), has_failed=outcome is not None)
        wall_s, first = world.now - since_s, next(iter(call))
        sample = (wall_s, wall_s / 10, wall_s * 9 / 10)
        if outcome is None:
            self._emit(call, LAST)
            for number, task in call.items():
                if (cost := world.invariants.limits.corrected_cost(self._workers.node, task.key)) is not None:
                    self._report(TaskCost(number=number, cost=cost))
            if any(world.submits[task.key].has_result for task in call.values()):
                outcome = Outcome(0, 0, Status.DONE, result=encode_value(1))
        elif len(call) > 1 and outcome.status is not Status.CANCELLED:
            outcome = as_shared(outcome, len(call))
        if outcome is None:
            self._report(TasksDone(numbers=list(call), samples=[(first, *sample)]))
        else:
            self._report(TasksEnded(rows=[_row(each, outcome, sample if each == first else None) for each in call]))
        self._start_calls()

    def _stopped(self, tasks: Iterable[Task], *, has_failed: bool) -> None:
        for task in tasks:
            if checked_handler(task.handler) is None:
                self._world.invariants.ended(self._workers.node, task, has_failed=has_failed)


def _row(number: int, outcome: Outcome, sample: tuple[float, ...] | None = None) -> ResultRow:
    measured = sample and Sample(*sample)
    return ResultRow(number, outcome.status.value, outcome.result, outcome.error, sample=measured, fault=outcome.fault)
