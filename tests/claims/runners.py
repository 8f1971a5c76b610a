"""The simulated workers of one node.

They keep running while the node is paused, die with it, and stop claimed runs when the lease ends.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorate.cluster.engine.life.claimed_task import RunEnd
from quorate.cluster.engine.life.events import CheckAnswered, Event, RunsEnded, RunsSucceeded
from quorate.cluster.engine.life.fast_path_events import Ending
from quorate.executor import Task
from tests.claims.kafka import uncounted_of

if TYPE_CHECKING:
    from tests.claims.node import SimNode

ATTEMPTS_MAX = 6  # the retry policy of all handlers


@dataclass(eq=False, slots=True, kw_only=True)
class SimRun:
    task: Task
    session: int  # the session that claimed it, or 0
    is_adopted: bool  # started without a claim, as attempt 1, which other nodes may also have used
    has_begun: bool = False
    had_effect: bool = False
    is_over: bool = False


class Runners:
    """Runs the tasks of `node` and reports their outcomes to it."""

    def __init__(self, node: SimNode) -> None:
        self.node, self.world = node, node.world
        self.runs: dict[int, SimRun] = {}

    def offer(self, task: Task, session: int) -> None:
        assert task.key not in self.runs, "a key is run twice at the same time on one node"
        run = SimRun(task=task, session=session, is_adopted=session == 0)
        self.runs[task.key] = run
        self.world.schedule(lambda: self.start(run), self.world.now + self.world.plan.queue_s * self.world.rng.random())

    def start(self, run: SimRun) -> None:
        if run.is_over or not self.node.is_alive:
            return
        if self.node.is_stopping or (run.session and not self.may_begin(run)):
            self.end(run, Ending.RETURNED)
            return
        rng, now, key = self.world.rng, self.world.now, run.task.key
        run.has_begun = True
        attempt = None if run.is_adopted else run.task.attempt
        self.world.witness.started(key, run, attempt, is_claimed=run.session > 0)
        self.world.cancelling.started(key, self.node, is_claimed=run.session > 0)
        lasts_s = rng.choice((0.01, self.world.plan.long_s)) * rng.random()
        if key in self.world.plan.poison:
            self.world.schedule(lambda: self.kill_node(run), now + lasts_s)
            return
        fate = rng.choices(("done", "failed", "died", "lost"), self.world.plan.fates)[0]
        if self.world.faults_ended:
            fate = "done"
        if fate in ("done", "lost") or rng.random() < 0.5:
            self.world.schedule(lambda: self.effect(run), now + lasts_s * rng.random())
        self.world.schedule(lambda: self.end_as(run, fate), now + lasts_s)

    def kill_node(self, run: SimRun) -> None:
        if not run.is_over:
            self.world.witness.killed_its_node(run.task.key)
            self.world.faults.kill(self.node)

    def may_begin(self, run: SimRun) -> bool:
        return run.session == self.node.session and self.world.now < self.node.lease_until

    def effect(self, run: SimRun) -> None:
        if not (run.is_over or run.had_effect):
            run.had_effect = True
            self.world.witness.effect(run.task.key)

    def end_as(self, run: SimRun, fate: str) -> None:
        if fate in ("done", "lost"):
            self.effect(run)
        match fate:
            case "done" if not run.is_over:
                self.over(run)
                results = [b"r"] if self.world.rng.random() < 0.3 else ()
                self.report(run, RunsSucceeded(keys=[run.task.key], results=results))
            case "failed":
                self.end(run, Ending.FAILED)
            case "died":
                self.end(run, Ending.DIED)
            case "lost":
                self.end(run, Ending.LOST)

    def stop(self, key: int) -> None:
        run = self.runs.get(key)
        if run is not None and not run.is_over:
            self.end(run, self.world.rng.choice((Ending.CANCELLED, Ending.DIED)) if run.has_begun else Ending.RETURNED)

    def runs_now(self, key: int) -> bool:
        run = self.runs.get(key)
        return run is not None and run.has_begun and not run.is_over

    def over(self, run: SimRun) -> None:
        run.is_over = True
        self.world.witness.over(run.task.key, run)

    def end(self, run: SimRun, ending: Ending) -> None:
        if run.is_over:
            return
        self.over(run)
        record = self.node.core.record(run.task.key)
        retry: float | None = None
        if record is not None and (run.task.attempt or 1) - uncounted_of(record) < ATTEMPTS_MAX:
            retry = self.world.rng.uniform(0, 5)
        ended = RunEnd(key=run.task.key, ending=ending, error=ending.value, retry_after_s=retry)
        self.report(run, RunsEnded(endings=[ended]))

    def report(self, run: SimRun, event: Event) -> None:
        def deliver() -> None:
            if self.runs.get(run.task.key) is run:
                del self.runs[run.task.key]
            if run.has_begun:
                self.node.cancel_reporter.cancelled_tasks.ended(run.task.key)
            self.node.handle(event)

        self.world.schedule(deliver, node=self.node)

    def check(self, task: Task) -> None:
        def asked() -> None:
            if not self.node.is_alive:
                return
            answer = self.world.check_answer(task.key)
            self.world.schedule(
                lambda: self.node.handle(CheckAnswered(key=task.key, answer=answer, why="so it said")), node=self.node
            )

        self.world.schedule(asked)

    def lease_ends(self) -> None:
        """Stop the claimed runs if the lease has expired, as real workers do without their node."""
        if self.world.now >= self.node.lease_until:
            for run in list(self.runs.values()):
                if run.session and run.has_begun:
                    self.end(run, Ending.DIED)

    def see_claims(self) -> None:
        """Bind runs to the lease if they started without a claim and have one now."""
        for key, run in self.runs.items():
            _, session = self.node.core.holds(key)
            if not run.session and session:
                run.session = session
                if run.has_begun and not run.is_over:
                    self.world.witness.became_claimed(key, run)

    def die(self) -> None:
        for run in self.runs.values():
            if not run.is_over:
                self.over(run)
