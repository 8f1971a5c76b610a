"""The invariants of dependents and of the hooks of dead tasks. That every dependent ends is part of `World.drain`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.dependencies import verdict
from quorate.cluster.node.dependencies.links import DEAD, duplicate_link, retry_link
from quorate.cluster.values.dependencies import IF_DEAD, dependencies_of
from quorate.cluster.values.formats.dead_record import decode_dead
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import Outcome, operations
from quorate.executor import Fault
from quorate.executor.internal_api import pack_keys, unpack_keys
from tests.dispatch.scenario import GARBAGE, RENAMED, Submit

if TYPE_CHECKING:
    from tests.dispatch.world import World


class DependencyChecker:
    """Judges from the leader's ledger and the operator's actions. Its methods return what is wrong, or ""."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._links: dict[int, int] = {}
        self._forgiven: dict[int, set[int]] = {}  # for each retry, the tasks that were dead when it was made
        self._must_follow: dict[int, set[int]] = {}  # by dependent, the keys that got their links before its verdict
        self._hooks: dict[int, set[int]] = {}  # by dead key
        self._replacing: set[tuple[int, ...]] = set()  # the `replaced_by` of the tasks that have asked for it
        self._cancelled_jobs: list[set[int]] = []

    @property
    def reads(self) -> Any:
        machine = self._world.ledger.machine
        return SimpleNamespace(
            executed_in=machine.executed.within, outcome=machine.executed.outcome, binding=machine.bindings.get
        )

    def _outcome(self, key: int) -> Outcome | None:
        return self._world.ledger.machine.executed.outcome(key)

    def _known_outcome(self, key: int) -> Outcome | None:
        """Return the outcome even if a restore has lost it."""
        return self._outcome(key) or self._world.restores.former.get(key)

    def _lineage(self, key: int) -> Iterator[int]:
        """Yield the key, and those that took its place in turn."""
        while key:
            yield key
            key = self._links.get(key, 0)

    def _latest(self, task: Submit, keys: Iterable[int]) -> set[int]:
        return set(keys) if task.run_if == IF_DEAD else {[*self._lineage(key)][-1] for key in set(keys)}

    def _note_link(self, key: int, new_key: int) -> None:
        """A dependent with an unfinished dependency cannot have been decided, so it must follow the link."""
        self._links[key] = new_key
        for dependent, task in self._world.submits.items():
            if task.run_if != IF_DEAD and None in map(self._known_outcome, set(task.after)):
                self._must_follow.setdefault(dependent, set()).add(key)

    def retry(self, key: int, new_key: int, envelope: Envelope, page: Collection[int]) -> Envelope:
        """Take the steps of `DeadTasks` for an operator's retry, and return the envelope from which it is made."""
        world = self._world
        if not any(task.after or task.replaced_by for task in world.submits.values()):
            return envelope
        dead_letters = world.operator.dead_letters()
        self._forgiven[new_key] = {*self._links, *(each for each in dead_letters if self._outcome(each) in DEAD)}
        envelope = verdict.awaiting_retries(envelope, self.reads, dead_letters, page)
        self._note_link(key, new_key)
        self._must_follow[new_key] = set(self._links) - {key}
        world.ledger.link(retry_link(key, new_key, world.wall_ms))
        return envelope

    def duplicate(self, key: int, original: int) -> None:
        """Take the steps of `Submits` for a row of the outbox that is a duplicate."""
        world = self._world
        if self._outcome(key) is None:
            world.invariants.checks["duplicate linked"] += 1
            self._note_link(key, original)
            world.ledger.link(duplicate_link(key, original, 0, world.wall_ms))
            world.ledger.decide(operations.cancel([key]))

    def replacement(self, key: int, envelope: Envelope) -> Fault | None:
        """Return the fault with which a run replaces its task, unless an earlier attempt has done that."""
        task = self._world.submits[key]
        if not task.replaced_by or _is_replaced(envelope):
            return None
        self._replacing.add(task.replaced_by)
        self._world.invariants.checks["task replaced"] += 1
        return Fault(("Replaced",), 0.0, next_arguments=bytes(task.next_size), next_after=pack_keys(task.replaced_by))

    def cancelled_together(self, keys: set[int]) -> None:
        self._world.invariants.checks["job cancelled"] += len(keys) > 1
        self._cancelled_jobs.append(keys - self._world.invariants.cancelled)

    def stored(self, key: int, queue: QueueId, envelope: Envelope) -> None:
        """Let the general invariants check a hook that a node has stored."""
        found = dependencies_of(envelope.options)
        if found is not None and found.run_if == IF_DEAD and key not in self._world.submits:
            after = unpack_keys(found.keys)
            self._hooks.setdefault(after[0], set()).add(key)
            hook = Submit(envelope.handler, self._world.now, tenant=queue.tenant, after=after, run_if=IF_DEAD)
            self._world.submits[key] = hook

    def _stages(self, task: Submit) -> list[Submit]:
        """Return the task, and a task with the dependencies of its next attempt if it may have been replaced."""
        return [task, _replaced(task)] if task.replaced_by in self._replacing else [task]

    def is_held(self, task: Submit) -> bool:
        """Return whether the task's dependencies may keep it from starting."""
        for stage in self._stages(task):
            outcomes = set(map(self._outcome, self._latest(stage, stage.after)))
            may_await_retry = stage.retry_of and stage.run_if != IF_DEAD and outcomes & {*DEAD}
            has_lost_link = not self._world.restores.lost.isdisjoint(stage.after)
            if stage.after and (may_await_retry or has_lost_link or not _is_met(stage.run_if, outcomes)):
                return True
        return False

    def fault_at_start(self, key: int, after: bytes, envelope: Envelope) -> str:
        """`after` has the keys that the handler is given."""
        task, given, checks = self._world.submits[key], unpack_keys(after), self._world.invariants.checks
        if _is_replaced(envelope):
            task = _replaced(task)
        elif stale := self._must_follow.get(key, set()).intersection(given if task.run_if != IF_DEAD else ()):
            return f"link not followed: key {key} runs after {stale}"
        checks["dependent started"] += bool(given)
        checks["dependency replaced"] += given != task.after
        checks["hook started"] += task.run_if == IF_DEAD
        pairs = set(zip(task.after, given, strict=False))
        if len(given) != len(task.after) or any(new not in self._lineage(old) for old, new in pairs):
            return f"wrong dependencies: key {key} has {given[:20]} instead of {task.after[:20]}"
        if given and not _is_met(task.run_if, outcomes := set(map(self._known_outcome, set(given)))):
            return f"dependency not met: key {key} runs if {task.run_if}, after {outcomes}"
        return ""

    def outcomes_without_a_run(self, key: int) -> set[Outcome]:
        world, found = self._world, set[Outcome]()
        excused = self._forgiven.get(key, set()) & self._links.keys()
        for stage in self._stages(task := world.submits[key]):
            keys = {each for old in set(stage.after) for each in self._lineage(old)}
            if not world.restores.lost.isdisjoint(keys):
                found.add(Outcome.DEAD)
            if stage.run_if == "succeeded":
                followed = self._must_follow.get(key, set()) if stage is task else set()
                failed = {each for each in keys - excused - followed if self._known_outcome(each) is not Outcome.DONE}
                # A duplicate that an operator has cancelled first gets no link.
                linked_duplicates = {each for each in self._links if world.submits[each].duplicate_of}
                found |= {Outcome.DEAD for _ in failed - linked_duplicates}
            elif not _is_met(stage.run_if, set(map(self._known_outcome, self._latest(stage, stage.after)))):
                found.add(Outcome.CANCELLED)
        return found

    def fault_at_end(self) -> str:
        world = self._world
        for key, task in world.submits.items():
            hooks = self._hooks.get(key, set())
            # A restored ledger has forgotten the key of the first hook.
            if sum(world.invariants.starts[hook] > 0 for hook in hooks) > 1 + bool(world.restores.loss.below):
                return f"two hooks: key {key} has {hooks}"
            is_declared = task.handler not in (GARBAGE, RENAMED) and world.handlers[task.handler].on_dead
            if is_declared and self._outcome(key) in DEAD and not hooks:
                return f"no hook: key {key} of {task.handler} is dead"
        for job in () if world.invariants.has_faults else self._cancelled_jobs:
            for key in (key for key in job if self._outcome(key) in DEAD):
                reason = decode_dead(world.kafka.dead[key][1]).reason
                if any(f"task {other} had to succeed first and was cancelled" in reason for other in job):
                    return f"dead-lettered in a cancelled job: key {key}"
        return ""


def _is_met(run_if: str, outcomes: set[Outcome | None]) -> bool:
    is_met = {"succeeded": outcomes <= {Outcome.DONE}, "failed": outcomes - {Outcome.DONE}, IF_DEAD: outcomes & {*DEAD}}
    return None not in outcomes and bool(is_met.get(run_if, True))


def _is_replaced(envelope: Envelope) -> bool:
    return (found := dependencies_of(envelope.options)) is not None and found.attempt > 0


def _replaced(task: Submit) -> Submit:
    return task._replace(after=task.replaced_by, run_if="succeeded")
