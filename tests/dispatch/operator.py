"""What an operator does to the tasks. Each public method with a node is an action of `scenario.Change`."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from quorate.cluster.node.cancels.cancel_answer import (
    LedgerFacts,
    can_mark_cancelled,
    decide_answer,
    is_about_to_mark,
    unacknowledged_sessions,
)
from quorate.cluster.node.cancels.cancels import MARK_WAIT_S
from quorate.cluster.node.cancels.cancels_table import unwanted
from quorate.cluster.node.dead_letters.dead_search import retry_of_dead
from quorate.cluster.node.dependencies.job_graph import all_dependents, packed_dependencies
from quorate.cluster.node.dependencies.links import retry_link
from quorate.cluster.node.dependencies.verdict import awaiting_retries
from quorate.cluster.node.limits.renames import Rename
from quorate.cluster.node.retries.retry_record import HEADROOM_BYTES
from quorate.cluster.values.dependencies import IF_DEAD
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.dead_record import DeadRecord, Settlement, Verb, decode_dead, encode_settlement
from quorate.cluster.values.formats.envelope import decode_envelope, decode_key, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of, queue_of
from quorate.cluster.values.log.topics import DEFAULT_LANE
from quorate.cluster.values.task import CancelState
from quorate.consensus import Decision, Outcome, operations
from tests.dispatch.invariants import Violation
from tests.dispatch.kafka import TOPIC
from tests.dispatch.limit_pausing import LimitPausing
from tests.dispatch.limits import HELD_TENANT, LIMITS, PURGED_TENANT
from tests.dispatch.scenario import GARBAGE, PLAIN, POISON, PURGED, RENAMED

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

PATIENCE_S = 3.0
POLL_S = 0.02
RETRIES_MAX = 2
EXPENSIVE = 500
UNUSED_KEY = 9999


class Operator:
    def __init__(self, world: World) -> None:
        self._world = world
        self.resolved: set[int] = set()
        self.open_cancels = 0  # the calls that have not been answered
        self.pausing = LimitPausing(world)

    def resume(self, _: Node) -> None:
        self._world.rules = replace(self._world.rules, paused={PURGED})

    def purge(self, _: Node) -> None:
        self._world.rules = replace(self._world.rules, purged_handlers={PURGED: 2 * self._world.wall_ms})

    def rename(self, _: Node) -> None:
        self._world.rules = replace(self._world.rules, renames={RENAMED: Rename(RENAMED, PLAIN)})

    def raise_limit(self, _: Node) -> None:
        """Double a named limit, for all tenants or for one."""
        world, limit = self._world, self._world.chance.choice(LIMITS)
        subject = f"limit:{limit.name}", world.chance.choice(("", "a")) * (limit.scope == "tenant")
        world.rules = replace(world.rules, limit_sizes={**world.rules.limit_sizes, subject: 2 * limit.size})

    def lift_limits(self, _: Node) -> None:
        """Raise every named limit so far that a run need not last for an hour or a day."""
        declared = {limit for handler in self._world.handlers.values() for limit in handler.limits}
        sizes = {(f"limit:{limit.name}", ""): 10**6 for limit in declared}
        self._world.rules = replace(self._world.rules, limit_sizes=sizes)

    def pause_limit(self, _: Node) -> None:
        self.pausing.pause()

    def pause_tenant(self, node: Node, tenants: Collection[str] = (HELD_TENANT,)) -> None:
        self._world.rules = replace(self._world.rules, paused_tenants=tenants)
        if tenants:
            self._world.after(PATIENCE_S, partial(self.pause_tenant, node, ()))

    def purge_tenant(self, _: Node) -> None:
        self._world.rules = replace(self._world.rules, purged_tenants={PURGED_TENANT: 2 * self._world.wall_ms})

    def look(self) -> None:
        """Now and then, resolve the tasks in doubt by their real effects, and retry the dead ones."""
        world = self._world
        if world.chance.random() < 0.25:
            for key in world.ledger.machine.claims.in_doubt():
                decision = Decision.EXECUTED if world.invariants.has_taken_effect(key) else Decision.RETRY
                world.trace(f"the operator resolves {key}: {decision.name}")
                self.resolved.add(key)
                world.ledger.decide(operations.resolve([key], decision))
            keys = sorted(self.to_retry(), key=lambda key: world.kafka.dead[key][0])  # partition by partition
            if world.scenario.discards:
                keys = world.chance.sample(keys, min(len(keys), world.chance.choice((1, 3, 99))))
            for key in keys:
                if world.scenario.discards and (
                    world.chance.random() < world.scenario.discards or self._is_too_large(key, keys)
                ):
                    self._discard(key)
                else:
                    self._retry(key, keys)

    def to_retry(self) -> list[int]:
        world, outcome = self._world, self._world.ledger.machine.executed.outcome
        return [
            key
            for key in (world.kafka.dead if world.scenario.retries_dead else ())
            if key not in world.kafka.settlements and (submit := world.submits[key]).handler not in (GARBAGE, POISON)
            if len(submit.retry_of) < RETRIES_MAX and outcome(key) in (Outcome.DEAD, Outcome.ABANDONED)
        ]

    def dead_letters(self) -> set[int]:
        """Return the unsettled keys. The dead tasks that were retried often enough count as discarded."""
        kafka, submits = self._world.kafka, self._world.submits
        return {key for key in kafka.dead.keys() - kafka.settlements.keys() if len(submits[key].retry_of) < RETRIES_MAX}

    def _settle(self, key: int, verb: Verb, new_key: int = 0) -> None:
        settlement = Settlement(verb=verb, place="0:0", who="operator", at_ms=self._world.wall_ms, new_key=new_key)
        self._world.kafka.settlements[key] = encode_settlement(settlement)

    def _discard(self, key: int) -> None:
        """Discard a dead task, perhaps after a retry that bound its key and did not reach Kafka."""
        world = self._world
        world.trace(f"the operator discards {key}")
        world.invariants.checks["dead task discarded"] += 1
        if world.chance.random() < 0.5:
            world.ledger.decide(operations.bind(*retry_link(key, UNUSED_KEY, world.wall_ms)))
        self._settle(key, Verb.DISCARD)

    def _is_too_large(self, key: int, page: Collection[int]) -> bool:
        """Return whether a node would refuse the retry, which grows with the keys of its dependencies' retries."""
        world = self._world
        envelope = decode_envelope(decode_dead(world.kafka.dead[key][1]).value)
        envelope = awaiting_retries(envelope, world.invariants.dependencies.reads, self.dead_letters(), page)
        try:
            encode_envelope(retry_of_dead(envelope, key, world.wall_ms), headroom_bytes=HEADROOM_BYTES)
        except RecordError:
            return True
        return False

    def _retry(self, key: int, page: Collection[int]) -> None:
        world, dead = self._world, decode_dead(self._world.kafka.dead[key][1])
        assert isinstance(dead, DeadRecord)
        old, new_key = world.submits[key], len(world.submits) + 1
        world.invariants.retries(key, waiting=self.to_retry())
        world.trace(f"the operator retries {key} as {new_key}")
        envelope = world.invariants.dependencies.retry(key, new_key, decode_envelope(dead.value), page)
        self._settle(key, Verb.RETRY, new_key)
        envelope = retry_of_dead(envelope, key, world.wall_ms)
        failures = max(0, old.failures - world.invariants.own_failures[key])
        queue = queue_of(envelope, old.priority, DEFAULT_LANE)
        old = old._replace(tenant=queue.tenant)  # a debounced task has the tenant of its last submit
        submit = world.submits[new_key] = old._replace(
            at_s=world.now, failures=failures, expires_s=0.0, last_step="confirm", retry_of=(key, *old.retry_of)
        )
        value = header_of(queue) + encode_envelope(envelope, headroom_bytes=HEADROOM_BYTES)
        store = partial(world.kafka.store, TOPIC, encode_key(new_key), value)
        world.after(0.0, partial(world.submit_in_order, new_key, submit, store) if submit.order else store)

    def cancel_expensive(self, _: Node) -> None:
        self._cancel([key for key, submit in self._world.submits.items() if submit.cost > EXPENSIVE], is_forced=False)

    def cancel_job(self, _: Node) -> None:
        """Cancel a task with all that wait for it."""
        world, stored = self._world, dict[int, bytes]()
        for raw_key, value in world.kafka.unfinished_records():
            if not world.invariants.is_finished(key := decode_key(raw_key)):
                stored[key] = stored.get(key) or packed_dependencies(decode_envelope(value))
        if heads := sorted(
            key for key, packed in stored.items() if not packed and world.submits[key].run_if != IF_DEAD
        ):
            head = world.chance.choice(heads)
            dependents = all_dependents([head], stored, world.invariants.dependencies.reads)
            world.invariants.dependencies.cancelled_together({head, *dependents})
            self._cancel([*dependents, head], is_forced=False)

    def cancel_delayed(self, _: Node) -> None:
        """Cancel the delayed tasks that are not due yet."""
        world = self._world
        due_s = {key: one.at_s + one.delay_s for key, one in world.submits.items() if one.at_s <= world.now}
        keys = [key for key in due_s if due_s[key] > world.now]
        world.invariants.cancelled_early.update(key for key in keys if due_s[key] > world.now + world.scenario.lag_s)
        self._cancel(keys, is_forced=False)

    def cancel(self, _: Node, *, is_forced: bool = False) -> None:
        """Cancel some tasks, with a preference for running ones."""
        world = self._world
        others = [key for key, submit in world.submits.items() if submit.handler != GARBAGE and not submit.order]
        running = sorted(run.key for run in world.invariants.runs)
        self._cancel(sorted({*running[:2], *world.chance.sample(others, min(3, len(others)))}), is_forced=is_forced)

    def _cancel(self, keys: list[int], *, is_forced: bool) -> None:
        world = self._world
        if keys:
            world.trace(f"the operator cancels {keys}")
            world.invariants.cancelled.update(keys)
            world.debouncing.cancelled(keys)
            self._call_cancel(keys, is_forced, world.now + world.scenario.cancel_timeout_s)

    def _call_cancel(self, keys: list[int], is_forced: bool, deadline_s: float) -> None:
        """Make one call, and repeat it for the unsure keys until the deadline, as a client does."""
        world = self._world

        def answered(unsure: list[int]) -> None:
            self.open_cancels -= 1
            if unsure and world.now < deadline_s:
                self._call_cancel(unsure, is_forced, deadline_s)
            elif unsure and world.scenario.cancel_timeout_s:
                raise Violation(f"cancellation timed out: keys {unsure}")

        self.open_cancels += 1
        [number] = world.ledger.append(unwanted(keys, is_forced=is_forced))
        self._await_acknowledgments(keys, number, world.now + PATIENCE_S, answered)

    def kill(self, node: Node) -> None:
        self.cancel(node, is_forced=True)

    def _await_acknowledgments(
        self, keys: list[int], number: int, until_s: float, answered: Callable[[list[int]], None]
    ) -> None:
        """Take the remaining steps of `Cancels.cancel`, which cannot run here because it blocks."""
        world, state = self._world, self._world.ledger.cancels.state
        silent = unacknowledged_sessions(state, number, list(world.ledger.renewed_s))
        if silent and world.now < until_s:
            world.after(POLL_S, partial(self._await_acknowledgments, keys, number, until_s, answered))
            return
        safe = [
            key for key in keys if not silent and can_mark_cancelled(self._facts(key), state.started, self._session)
        ]

        def mark() -> None:
            if safe:
                world.ledger.decide(operations.cancel(safe))
            await_marks(world.now + MARK_WAIT_S)

        def await_marks(until_s: float) -> None:
            is_awaited = any(is_about_to_mark(self._facts(key), state.started, self._session) for key in keys)
            if is_awaited and not silent and world.now < until_s:
                world.after(POLL_S, partial(await_marks, until_s))
                return
            unsure = []
            for facts in map(self._facts, keys):
                answer = decide_answer(facts, state.started, self._session, silent_nodes=[*map(str, silent)], attempt=0)
                world.invariants.answered(answer, is_marked_by_caller=facts.key in safe, heard=heard)
                if answer.state is CancelState.RUNNING and not silent:
                    world.invariants.told_running(facts.key)
                unsure += [facts.key] * (answer.state is CancelState.UNSURE)
            world.after(POLL_S, partial(answered, unsure))

        heard = set(world.ledger.renewed_s)
        world.after(world.ledger_delay_s(), mark)

    def _facts(self, key: int) -> LedgerFacts:
        machine = self._world.ledger.machine
        outcome, claim = machine.executed.outcome(key), machine.claims.get(key)
        return LedgerFacts(key=key, outcome=outcome, claim=claim, issued=machine.skips.reserved())

    def _session(self, session: int) -> tuple[str, bool]:
        return str(session), session in self._world.ledger.renewed_s
