"""A *guest* is one process of `quorate worker`: the real `WorkerSession` and executor, turned by the virtual clock.

The name tells it from the executor's worker processes. Only the threads of `cluster/worker/worker.py` are imitated.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.lifecycle.live_task import Record
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.manifest import encode_manifest
from quorate.cluster.worker import worker
from quorate.cluster.worker.session import WorkerSession
from quorate.executor import Executor, Outcome, Status, Task
from tests.dispatch.link import Link
from tests.dispatch.workers import Workers

if TYPE_CHECKING:
    from quorate.cluster.node.flow.executor_flow import ExecutorFlow
    from quorate.cluster.node.lifecycle.task_life import TaskLife
    from tests.dispatch.hosting import GuestSite
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

START_S, START_BEAT_S = 0.02, 0.25
SEND_S = 0.0002


class GuestWorkers(Workers):
    """The executor of a guest. `turned` is called after each turn of its main loop."""

    def __init__(self, world: World, guest: Guest, **callbacks: Any) -> None:
        super().__init__(world, guest, callbacks | {"on_outcomes": self._ended})
        self._guest, self._to_session = guest, callbacks["on_outcomes"]

    def _ended(self, outcomes: list[Outcome]) -> None:
        self.world.invariants.acknowledgments.ended(self._guest, outcomes)
        self._to_session(outcomes)

    def offer(self, tasks: Sequence[Task]) -> None:
        returned = [task for task in tasks if self.world.chance.random() < self.world.scenario.returns]
        if returned:
            self._to_session([Outcome(task.seq, task.key, Status.RETURNED) for task in returned])
        if kept := [task for task in tasks if task not in returned]:
            Executor.offer(self, kept)

    def return_or_interrupt(self, seqs: Collection[int], **options: Any) -> None:
        self.world.invariants.guests.interrupted(self._guest, seqs)
        super().return_or_interrupt(seqs, **options)

    def _turn(self, at: float) -> None:
        super()._turn(at)
        self._guest.send_soon()


class Guest:
    """It has the attributes of a `Node` that the checkers read.

    Attributes:
        site: Its latest flow on a host.
        records: The record of each task that it was given.
        claims: The session that had claimed each task when it was given, or 0.
        cut_until_s: It reaches no node until then.
        answer_delay_s: How much longer than usual the messages of its hosts take.
        loses_welcome: Whether the connection breaks instead of delivering the next `Welcome`.
        tickets_due_s: Until then, a new connection carries beats, but no tickets.
    """

    is_guest, is_voter, is_drained, has_handlers = True, False, False, True
    site: GuestSite

    def __init__(self, world: World, name: str, *, is_special: bool) -> None:
        self._world, self.name, self.is_special = world, name, is_special
        self.is_alive, self.paused_until_s = True, 0.0
        self.is_stopping = self.loses_welcome = False
        self.cut_until_s = self.answer_delay_s = self.tickets_due_s = 0.0
        self.records: dict[int, Record] = {}
        self.claims: dict[int, int] = {}
        self.link: Link | None = None
        self.state = WorkerSession(partial(GuestWorkers, world, self))
        self.workers: Any = self.state.executor
        self._manifest = encode_manifest(self.workers.declared)
        self._secret, self._epoch = world.chance.randbytes(32), 0
        self._next_host = world.chance.randrange(world.scenario.nodes)
        self._send_s = self._beat_s = float("inf")
        self._failures = self._moves = 0
        self.revision = 0 if world.scenario.seed % 7 == 6 else protocol.REVISION  # as a worker of 0.7 is treated
        world.after(START_S, self._connect, self)
        self._beat_in(START_S)

    @property
    def session(self) -> int:
        return self.state.number

    @property
    def host(self) -> Node:
        return self._world.nodes["n0"] if self.link is None else self.link.host

    @property
    def guest(self) -> Guest:
        return self

    @property
    def flow(self) -> ExecutorFlow:
        return self.site.flow

    @property
    def reasons(self):
        return self.site.reasons

    @property
    def life(self) -> TaskLife:
        return self.site.life

    @property
    def is_away(self) -> bool:
        if self.link is None or not self.state.is_attached or self.link.is_stalled or self.answer_delay_s:
            return True
        return not self.is_alive or self.is_stopping or self.paused_until_s > self._world.now

    def record(self, key: int) -> Record:
        return self.records[key]

    def claim_of(self, task: Task) -> int:
        return self.claims[task.key]

    def leftovers(self) -> dict[str, Any]:
        runs = self.state.runs
        parts = {"held": len(runs) or runs.has_unfinished or runs.has_unreported, "executor": len(self.workers)}
        parts |= {"stopping": self.is_stopping, "detached": not self.state.is_attached}
        return {name: part for name, part in parts.items() if part}

    def stop(self) -> None:
        """Take the steps of `Worker.stop`."""
        self.is_stopping = True
        self.state.send(protocol.Leaving())
        self.workers.begin_to_stop()
        self.send_soon()
        self._await_executor()

    def _await_executor(self) -> None:
        if self.state.runs.has_unfinished:
            self._world.after(0.02, self._await_executor, self)
        else:
            self.state.is_closing = True
            self.send_soon()
            has_reason_to_stay = self.state.is_attached or bool(self.state.runs)
            self._world.after(worker.GOODBYE_S * has_reason_to_stay, self._give_up, self)

    def _give_up(self) -> None:
        self._world.invariants.guests.gave_up(self)
        self._world.guest_changes.crash_guest(self)

    def _connect(self) -> None:
        world, hosts = self._world, list(self._world.nodes.values())
        self._next_host, self._epoch = self._next_host + 1, self._epoch + 1
        link = self.link = Link(world, self, hosts[self._next_host % len(hosts)])
        link.down.receive, link.down.ended = partial(self._receive, link), partial(self._detach, link)
        if link.host.is_alive:
            link.host.hosting.accept(link)
        else:
            link.lose_one_end()
        held = self.state.runs.held()
        identity = protocol.PROTOCOL, self.name, "simulated", self._secret, self._epoch
        state = self._manifest.digest, len(held), self.is_stopping, [*self.state.runs.interrupted]
        hello = protocol.Hello(*identity, *state, self.revision, self.session)
        if held and self.revision and world.now < self.tickets_due_s:
            link.up.send([hello])
            world.at(self.tickets_due_s, partial(link.up.send, held), self)
        else:
            link.up.send([hello, *held])

    def _detach(self, link: Link) -> None:
        world = self._world
        world.trace(f"{self.name} has lost {link.host.name}")
        self.link = None
        self.state.detached()
        if link.is_finished and link.has_said_goodbye:
            world.invariants.checks["guest left"] += 1
            world.guest_changes.end(self)
            return
        self._failures = 0 if world.now - link.opened_s > worker.RECONNECT.max_s else self._failures + 1
        is_urgent = self.state.has_lease and bool(self.state.runs)
        wait_s = worker.RECONNECT.after(self._failures)
        wait_s = min(wait_s, worker.URGENT_RECONNECT_S) if is_urgent else wait_s
        world.after(world.chance.uniform(0.5, 1.0) * wait_s, self._connect, self)

    def _receive(self, link: Link, message: protocol.ToWorker) -> None:
        world = self._world
        if world.is_traced and not isinstance(message, protocol.Lease | protocol.Expect):
            world.trace(f"{self.name} receives from {link.host.name} {message!r:.300}")
        match message:
            case protocol.NeedManifest():
                link.up.send([protocol.Declarations(self._manifest.data)])
            case protocol.Move():
                if not self.is_stopping and self._moves < world.scenario.nodes:
                    self._moves += 1
                    world.invariants.checks["guest asked to move"] += 1
                    link.hang_up()
            case protocol.Welcome() if self.loses_welcome:
                self.loses_welcome = False
                world.invariants.checks["welcome lost"] += 1
                link.reset()
            case protocol.Welcome():
                world.invariants.checks["guest has a new session"] += self.session not in (0, message.session)
                world.invariants.checks["run adopted"] += len(message.adopted)
                self.state.welcomed(message, link.opened_s)
                if self.is_stopping:
                    self.state.send(protocol.Leaving())
                self._beat_in(0.0)
            case _:
                world.invariants.checks["lease renewed before the welcome"] += not self.state.is_attached
                self.state.receive(message)
        self.send_soon()

    def send_soon(self) -> None:
        if (wait_s := 0.0 if self._is_goodbye_due() else self.state.wait_s()) is None:
            return
        if (at := self._world.now + wait_s + SEND_S) < self._send_s:
            self._send_s = at
            self._world.at(at, partial(self._send, at), self)

    def _is_goodbye_due(self) -> bool:
        return self.state.may_close and self.link is not None and not self.link.has_said_goodbye

    def _send(self, at: float) -> None:
        if at != self._send_s:
            return
        self._send_s = float("inf")
        if self.link is not None and self.state.is_attached:
            with self.state.changed:
                messages = self.state.take_messages()
            if self._is_goodbye_due():
                self.link.has_said_goodbye = True
                messages.append(protocol.Goodbye())
            self.link.up.send(messages)
            self.send_soon()

    def _beat_in(self, wait_s: float) -> None:
        self._beat_s = at = self._world.now + wait_s
        self._world.at(at, partial(self._beat, at), self)

    def _beat(self, at: float) -> None:
        if at != self._beat_s:
            return
        state, link = self.state, self.link
        if state.is_attached:
            state.send(state.next_beat())
        elif link is not None and self.revision and self._world.now < self.tickets_due_s:
            link.up.send([state.next_beat()])
        patience_s = worker.PATIENCE * state.lease_s if state.has_lease else worker.ATTACH_S
        if link is not None and self._world.now > max(link.opened_s, state.renewed_s) + patience_s:
            self._world.invariants.checks["host given up"] += 1
            link.hang_up()
        interval_s = state.lease_s / protocol.BEATS_PER_LEASE or START_BEAT_S
        self._beat_in(min(interval_s, state.watch_lease() + SEND_S))
        self.send_soon()
