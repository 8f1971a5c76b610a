"""The invariants, checked against what the simulated workers and Kafka observe."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from quorate.cluster.node.lifecycle import suspects
from quorate.cluster.node.lifecycle.events import (
    ClaimAnswered,
    Event,
    FailAnswered,
    MarkAnswered,
    RecordsArrived,
    ReleaseAnswered,
    RunsSucceeded,
)
from quorate.cluster.node.lifecycle.instructions import Instruction
from quorate.cluster.node.lifecycle.instructions import Run as RunTasks
from quorate.cluster.node.lifecycle.live_task import Record
from quorate.cluster.node.lifecycle.suspects import probation_s
from quorate.cluster.node.retries.retry_record import suspicion_of
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, decode_key
from quorate.cluster.values.log.log_events import Progress
from quorate.cluster.values.task import Cancellation, CancelState
from quorate.consensus import ClaimState, ExecuteAnswer, Outcome
from quorate.executor import Guarantee, Task
from tests.dispatch.acknowledgments import Acknowledgments
from tests.dispatch.dependency_checker import DependencyChecker
from tests.dispatch.guest_checker import GuestChecker
from tests.dispatch.limits import PURGED_TENANT, LimitChecker
from tests.dispatch.scenario import BLOCKED, GARBAGE, LIMITED, PLAIN, POISON, PURGED, RENAMED, TENANT_LIMIT
from tests.dispatch.successes import SuccessChecker

if TYPE_CHECKING:
    from tests.dispatch.flow_site import FlowSite
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

CLEARING_S = 2.0
DEATHS_MAX = 3  # the default of the retry policy


class Violation(Exception):
    """An invariant does not hold."""


class Run(NamedTuple):
    """`claim` is the session that had claimed it at its start, or 0. `lease` is the same if it must end with that."""

    key: int
    node: Node
    lease: int
    claim: int

    def __repr__(self) -> str:
        return f"key {self.key} on {self.node.name}"


class Invariants:
    """`checks` counts the cases that the run has met, so that tests can tell that it met them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.starts: Counter[int] = Counter()
        self.failures: Counter[int] = Counter()  # runs that did not succeed, for any reason but their node's death
        self.own_failures: Counter[int] = Counter()  # those of them that the task caused while it ran alone
        self.interruptions: Counter[int] = Counter()  # sessions that closed with a claim on the key
        self._marks: Counter[int] = Counter()
        self._kills: Counter[int] = Counter()
        self._interrupted: dict[int, set[Node]] = {}  # the nodes that have stopped a run because of a cancellation
        self._succeeded: dict[int, dict[int, Node]] = {}  # by key, the sessions and nodes in which a run has succeeded
        self.runs: list[Run] = []
        self._attempts: set[tuple[int, int]] = set()
        self._barred: dict[int, set[int]] = {}  # the sessions that have acknowledged a successful cancellation
        self.cancelled: set[int] = set()
        self.cancelled_early: set[int] = set()  # those that every connected node knew as cancelled before they were due
        self.effects: Counter[int] = Counter()
        self.submitted: dict[int, float] = {}  # when the submits of ordered tasks began
        self.acknowledged: dict[int, float] = {}
        self.checks: Counter[str] = Counter()
        self.limits = LimitChecker(world)
        self.successes, self.dependencies = SuccessChecker(world), DependencyChecker(world)
        self.guests, self.acknowledgments = GuestChecker(world, Violation), Acknowledgments(world)
        self.has_faults = not world.scenario.is_connected or bool(world.scenario.lost_writes)

    def must_fail(self, key: int) -> bool:
        return self.own_failures[key] < self._world.submits[key].failures

    def guarantee(self, key: int) -> Guarantee:
        submit, handlers = self._world.submits[key], self._world.handlers
        return handlers.get(submit.handler, handlers[PLAIN]).promises(
            wanted=Guarantee(submit.guarantee) if submit.guarantee else None
        )

    def handled(self, node: FlowSite, event: Event, instructions: Sequence[Instruction]) -> None:
        """Count the ledger's answers, and check what `TaskLife` has made of an event."""
        match event:
            case RecordsArrived() if self._world.scenario.is_connected:  # a suspended node may act on older rules
                for record in event.records:
                    self._check_tenant(record)
                    self._world.operator.pausing.dispatched(node.runner, record.task.key)
            case RunsSucceeded():
                for fault in filter(None, (self.successes.fault(node.runner, key) for key in event.keys)):
                    raise Violation(fault)
            case ClaimAnswered():
                self.checks.update(f"claim {answer.kind.name}" for answer in event.answers)
            case FailAnswered() | ReleaseAnswered():
                self.checks["claim not own"] += not all(event.owns)
            case MarkAnswered():
                for key, answer in zip(event.keys, event.answers, strict=True):
                    self.checks[f"mark {answer.name}"] += 1
                    self._marks[key] += answer in (ExecuteAnswer.NEW, ExecuteAnswer.LATE)
                    if self._marks[key] > 1:
                        raise Violation(f"marked twice: key {key}")
        for task in (task for each in instructions if isinstance(each, RunTasks) for task in each.tasks):
            if task.key in node.life._store.cancelling:
                raise Violation(f"cancelled task offered: key {task.key} on {node.name}")

    def offered(self, node: FlowSite, tasks: Sequence[Task]) -> None:
        """Check the tasks that are passed to the executor against the pauses and purges of this moment."""
        rules = self._world.rules
        for task in tasks if self._world.scenario.is_connected else ():
            tenant = node.flow.tasks.origin(task.key).queue.tenant
            if tenant in rules.paused_tenants or tenant in rules.purged_tenants:
                raise Violation(f"stopped tenant offered: key {task.key} of {tenant}")

    def _check_tenant(self, record: Record) -> None:
        rules, key = self._world.rules, record.task.key
        tenant = self._world.submits[key].tenant
        if record.disposal is None and (tenant in rules.paused_tenants or tenant in rules.purged_tenants):
            raise Violation(f"stopped tenant dispatched: key {key} of {tenant}")
        self.checks["tenant purged"] += tenant in rules.purged_tenants

    def called(self, node: Node, tasks: Sequence[Task]) -> None:
        """Check one call of a handler."""
        world, declared = self._world, self._world.handlers[tasks[0].handler]
        self.checks["calls"] += 1
        world.progress.called(node, declared.name)
        self.checks["batches"] += len(tasks) > 1
        if self.checks["calls"] > world.scenario.calls_max or world.now > world.scenario.called_by_s:
            raise Violation(f"too slow: call {self.checks['calls']} has {len(tasks)} tasks of {declared.name}")
        if len(tasks) > (declared.batch.size if declared.batch else 1):
            raise Violation(f"batch too large: {len(tasks)} tasks of {declared.name}")
        for task in tasks:
            claim, envelope = node.claim_of(task), decode_envelope(node.record(task.key).value)
            lease = claim if self.guarantee(task.key) is Guarantee.EXACTLY_ONCE or envelope.order else 0
            if task.lease and not (lease or self._may_have_permit(task) or (node.is_guest and not node.revision)):
                raise Violation(f"stopped without need: key {task.key} would end with the lease of {node.name}")
            if claim:
                self._check_claim(task, lease)
            self.guests.started(task.key, is_claimed=bool(claim))
            if fault := self.dependencies.fault_at_start(task.key, task.after, envelope):
                raise Violation(fault)
            self.successes.started(task.key)
            self.runs.append(Run(task.key, node, lease, claim))
            self._world.debouncing.started(task.key, envelope)
            self.started(node, task.key, envelope.after)

    def _may_have_permit(self, task: Task) -> bool:
        return bool(self._world.handlers[task.handler].limits or self._world.submits[task.key].tenant)

    def _check_claim(self, task: Task, lease: int) -> None:
        open_sessions = self._world.ledger.renewed_s
        if any(run.key == task.key and ((lease and run.lease) or run.claim in open_sessions) for run in self.runs):
            raise Violation(f"two claimed runs: key {task.key}")
        if (task.key, task.attempt) in self._attempts:
            raise Violation(f"attempt started twice: key {task.key}, attempt {task.attempt}")
        self._attempts.add((task.key, task.attempt))

    def ended(self, node: Node, task: Task, *, has_failed: bool) -> None:
        self.runs.remove(
            next(run for run in self.runs if run[:3] in ((task.key, node, task.lease), (task.key, node, 0)))
        )
        self.failures[task.key] += has_failed
        if not has_failed:
            self.successes.ended(node, task.key)
        if node.is_guest and node.is_alive and not has_failed:
            self.guests.succeeded(task.key)
        if node.is_alive and not has_failed:
            self._succeeded.setdefault(task.key, {})[node.session] = node
        if node.is_alive and task.key in node.flow.tasks._cancels._cancelled:
            self._interrupted.setdefault(task.key, set()).add(node)

    def started(self, node: Node, key: int, after: int) -> None:
        world, submit = self._world, self._world.submits[key]
        self.starts[key] += 1
        if self.starts[key] > 1 and self.guarantee(key) is Guarantee.AT_MOST_ONCE:
            raise Violation(f"at-most-once task started twice: key {key}")
        if fault := self.acknowledgments.fault_at_start(key, after):
            raise Violation(fault)
        if not self.has_faults and self.starts[key] > self.failures[key] + 1:
            raise Violation(f"started twice: key {key} on {node.name}, without any fault")
        claim = world.ledger.machine.claims.get(key)
        has_failed = claim is not None and (
            after < claim.after or (after == claim.after and claim.state is ClaimState.ENDED)
        )
        if has_failed and world.scenario.is_connected:
            raise Violation(f"failed attempt ran again: key {key}, after {after}, {claim}")
        if node.session in self._barred.get(key, ()):
            raise Violation(f"cancelled task started: key {key} on {node.name}")
        if submit.handler == PURGED:
            raise Violation(f"paused task started: key {key}")
        if (suspicion := node.record(key).suspicion).group and world.scenario.has_only_poison:
            world.after(probation_s(suspicion) + CLEARING_S, partial(self._check_cleared, self.runs[-1]), node)
        if self.starts[key] == 1 and world.now - submit.at_s > submit.prompt_s:
            raise Violation(f"started late: key {key} of {submit.handler} after {world.now - submit.at_s:.2f} s")
        if submit.handler == LIMITED:
            running = [world.submits[other] for each in world.runners() for other in each.workers.running]
            if sum(one.handler == LIMITED and one.tenant == submit.tenant for one in running) > TENANT_LIMIT:
                raise Violation(f"tenant limit exceeded: key {key}")
        if exceeded := self.limits.violation(node, key):
            raise Violation(exceeded)
        if submit.order:
            self._check_order(key, submit.order)

    def _check_cleared(self, run: Run) -> None:
        if any(each is run for each in self.runs) and run.key in run.node.life._store.probation.admitted:
            raise Violation(f"never cleared: {run} has survived its probation, and holds back other suspects")

    def killed_its_node(self, key: int) -> None:
        """Check the number of deaths against the rule in docs/operate/dead-letter-queue.md."""
        submits = self._world.submits
        self._kills[key] += 1
        self.checks["poison"] += 1
        halvings = math.floor(math.log2(sum(submit.handler != BLOCKED for submit in submits.values())))
        longer_probations = max(0, math.ceil(math.log(submits[key].run_s / suspects.PROBATION_S, 4)))
        if self._kills[key] > 4 + halvings + longer_probations + (longer_probations > 0):
            raise Violation(f"deaths not counted: key {key} has killed {self._kills[key]} nodes")

    def _check_order(self, key: int, order: int) -> None:
        world = self._world
        for other, *_ in self.runs:
            if other != key and world.submits[other].order == order:
                raise Violation(f"out of order: key {key} runs beside {other}")
        for other, at_s in self.acknowledged.items():
            if world.submits[other].order == order and at_s < self.submitted[key]:
                self.checks["predecessors"] += 1
                if not self.is_finished(other):
                    raise Violation(f"out of order: key {key} started before {other} had finished")

    def has_taken_effect(self, key: int) -> bool:
        """Return whether the task has had its effect, or one of the dead tasks that it retries."""
        return any(self.effects[each] for each in (key, *self._world.submits[key].retry_of))

    def took_effect(self, key: int) -> None:
        if self.guarantee(key) is Guarantee.EXACTLY_ONCE and self.has_taken_effect(key):
            raise Violation(f"exactly-once effect repeated: key {key}")
        self.effects[key] += 1

    def stored(self, key: int, envelope: Envelope) -> None:
        if envelope.after and (deaths := suspicion_of(envelope.options).deaths):
            self.checks["suspect"] += 1
            if deaths > self.interruptions[key]:
                raise Violation(f"death guessed: key {key} is charged with {deaths} of {self.interruptions[key]}")

    def retries(self, key: int, waiting: Sequence[int]) -> None:
        """Check the retry of a dead task. `waiting` has those that were not retried yet, in the order of their death."""
        submits = self._world.submits
        self.checks["dead task retried"] += 1
        if submits[key].order and key != next(each for each in waiting if submits[each].order == submits[key].order):
            raise Violation(f"out of order: key {key} is retried before a task that died earlier")

    def answered(self, answer: Cancellation, *, is_marked_by_caller: bool, heard: set[int]) -> None:
        """Check the answer to a cancellation, which the sessions `heard` have acknowledged."""
        self.checks[f"told {answer.state.value}"] += 1
        if answer.state is not CancelState.CANCELLED:
            return
        self._barred[answer.key] = heard
        stopped = [node for node in self._interrupted.pop(answer.key, ()) if node.session in heard]
        if stopped and answer.node is None and not self.has_faults:
            raise Violation(f"start not reported: key {answer.key} had started on {stopped[0].name}")
        for session, node in self._succeeded.get(answer.key, {}).items():
            self.checks["cancelled despite a success"] += 1
            if session in heard and answer.key in self.cancelled_early:
                raise Violation(f"success overridden: key {answer.key} has run on {node.name}, but is cancelled")
            if session in heard and answer.node is None:
                raise Violation(f"success not reported: key {answer.key} has run on {node.name}")
        for run in self.runs:
            # A node that marks a task cannot know of a run without a claim on another node.
            is_known = run.lease or is_marked_by_caller or not self.has_faults
            if run.key == answer.key and run.node.session in heard and is_known:
                raise Violation(f"cancelled task runs: {run}")

    def told_running(self, key: int) -> None:
        if key in self.cancelled_early and not self.starts[key] and self._world.scenario.lag_s < 0.1:
            raise Violation(f"reported as running: key {key} has never started")

    def reported(self, progress: Progress) -> None:
        """Check that each record that is reported as finished has a mark or a stored successor."""
        kafka, checkpoint = self._world.kafka, progress.checkpoint
        partition = kafka.partitions[progress.partition.number]
        for offset, (key, after) in list(partition.unfinished.items()):
            is_reported = offset < progress.offset or (
                checkpoint is not None
                and offset < checkpoint.position
                and not any(offset in queue.offsets for queue in checkpoint.queues)
            )
            if is_reported:
                has_successor = kafka.latest_after[key] > after or partition.last_offset[key, after] > offset
                has_successor |= self._world.debouncing.is_superseded(key, partition.records[offset][1])
                if not (has_successor or self.is_finished(key) or self._is_superseded(key, after)):
                    raise Violation(f"committed too early: key {key} at offset {offset} of {progress.partition}")
                del partition.unfinished[offset]

    def _is_superseded(self, key: int, after: int) -> bool:
        """Return whether a retry is stale because an earlier record, which Kafka still has, was claimed again."""
        kafka, claim = self._world.kafka, self._world.ledger.machine.claims.get(key)
        kept = {name for each in kafka.partitions for name in each.unfinished.values()}
        kept |= {(decode_key(raw_key), decode_envelope(value).after) for raw_key, _, value in kafka.tier.values()}
        return claim is not None and claim.after < after < claim.attempt and (key, claim.after) in kept

    def is_finished(self, key: int) -> bool:
        if self._world.submits[key].handler == GARBAGE:
            return key in self._world.kafka.dead
        return key in self._world.ledger.machine.executed or key in self._world.restores.lost

    def ledger_restored(self) -> None:
        """Forget what the ledger has forgotten. Attempts are numbered again, and their tasks marked again."""
        self.checks["ledger restored"] += 1
        self._attempts.clear()
        self._marks.clear()
        self.acknowledgments.forget()

    def check_outcomes(self) -> None:
        if fault := self.dependencies.fault_at_end():
            raise Violation(fault)
        for key, submit in self._world.submits.items():
            if key in self._world.restores.lost:
                continue
            outcome = self._world.ledger.machine.executed.outcome(key)
            if outcome not in self._allowed_outcomes(key) or (
                outcome is Outcome.DONE and not self.has_taken_effect(key)
            ):
                raise Violation(
                    f"wrong outcome: key {key} of {submit.handler} is {outcome}, {self.effects[key]} effects"
                )
            is_resolved = key in self._world.operator.resolved
            if (
                outcome is Outcome.DONE
                and submit.has_result
                and not is_resolved
                and key not in self._world.kafka.results
            ):
                raise Violation(f"result lost: key {key}")

    def _allowed_outcomes(self, key: int) -> set[Outcome | None]:
        world, submit = self._world, self._world.submits[key]
        if submit.handler == GARBAGE or submit.last_step == "append":
            return {None}
        if submit.duplicate_of:
            return {Outcome.CANCELLED}
        allowed: set[Outcome | None] = {
            {PURGED: Outcome.CANCELLED, POISON: Outcome.DEAD}.get(submit.handler, Outcome.DONE)
        }
        allowed |= self.dependencies.outcomes_without_a_run(key)
        retry = world.handlers.get(submit.handler, world.handlers[PLAIN]).retry
        is_at_most_once = self.guarantee(key) is Guarantee.AT_MOST_ONCE
        attempts = 1 if retry is None or is_at_most_once else min(3, retry.max_attempts)  # three for worker crashes
        is_unlucky = self.interruptions[key] >= DEATHS_MAX and not world.scenario.has_only_poison
        if self.failures[key] >= attempts or is_unlucky:
            allowed.add(Outcome.DEAD)
        if submit.handler == RENAMED and self.interruptions[key]:  # the lost attempt may have been under the old name
            allowed |= {Outcome.DEAD, Outcome.ABANDONED}
        if key in self.cancelled or submit.tenant == PURGED_TENANT:
            allowed.add(Outcome.CANCELLED)
        if submit.expires_s:
            allowed |= {Outcome.EXPIRED, Outcome.DEAD} if self.starts[key] or self.has_faults else {Outcome.EXPIRED}
        # A task that a fault catches between its claim and its start is abandoned, but not one whose batch is filling.
        batch = world.handlers.get(submit.handler, world.handlers[PLAIN]).batch
        if is_at_most_once and (self.starts[key] or (self.has_faults and not (batch and batch.wait_s > 1))):
            allowed.add(Outcome.ABANDONED)
        if key in self.acknowledgments.keys and (self.has_faults or self.failures[key]):
            allowed.add(Outcome.ABANDONED)
        return allowed
