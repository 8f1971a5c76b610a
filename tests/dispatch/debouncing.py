"""Debounced submits in the simulation: the real submit steps under faults, and their invariants."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.cancels.cancels_table import unwanted
from quorate.cluster.node.ordering.bursts import Joined
from quorate.cluster.node.ordering.order_upkeep import BurstUpkeep
from quorate.cluster.node.submitting import debounced_store
from quorate.cluster.node.submitting.debounced_store import Command, Debounced, LedgerFailed, Steps, Write
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import encode_delayed
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, encode_key, revision_of
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.refusals import encode_new_task, order_of
from quorate.cluster.values.task import NewTask, Submitted
from quorate.consensus import Outcome
from tests.dispatch.invariants import Violation
from tests.dispatch.scenario import Edit

if TYPE_CHECKING:
    from tests.dispatch.world import World

REPEAT_S = 0.2
LATE_S = 1.5  # the longest delay of a request whose sender has given up


@dataclass(slots=True)
class _Call:
    """One `Edit`, as its caller sees it. `key` is the task in the answer."""

    edit: Edit
    began_s: float = math.inf
    accepted_s: float = math.inf
    key: int = 0


class Debouncing:
    """The arguments of a submit are its index in `Scenario.edits`."""

    def __init__(self, world: World) -> None:
        self._world, self._calls = world, [_Call(edit) for edit in world.scenario.edits]
        self._table, executed = world.ledger.orders.bursts, world.ledger.machine.executed
        self._upkeep = BurstUpkeep(self._table, lambda keys: [key in executed for key in keys])
        self._requests = 0  # in progress or scheduled
        self._runs: dict[int, tuple[float, _Call]] = {}  # by key, the first start and the call whose arguments it had
        self._stopped_s: dict[int, float] = {}  # by key, the time of the latest cancellation
        self._purged_s = -1.0

    def begin(self) -> None:
        for index, call in enumerate(self._calls):
            self._world.at(call.edit.task.at_s, partial(self._call, index))
            self._requests += 1

    def lead(self) -> None:
        for command in self._upkeep.poll(self._world.now, self._world.wall_ms):
            self._world.ledger.append(command)

    def left(self) -> object:
        return self._requests or list(self._table.items())

    def _call(self, index: int) -> None:
        world, edit = self._world, self._calls[index].edit
        if edit.after == "purge":
            self._purged_s = world.now + 0.001  # a purge covers the whole millisecond
            purged = {**world.rules.purged_handlers, edit.task.handler: world.wall_ms}
            world.rules = replace(world.rules, purged_handlers=purged)
        elif edit.after == "cancel" and (keys := [key for key, one in self._table.items() if not one.is_closed]):
            self.cancelled(keys)
            world.ledger.append(unwanted(keys, is_forced=False))
        world.after(0.002, partial(self._request, index))
        for _ in range(1, edit.task.records):
            self._requests += 1
            world.after(0.002 + world.jitter(LATE_S), partial(self._request, index))

    def cancelled(self, keys: list[int]) -> None:
        self._stopped_s |= dict.fromkeys(keys, self._world.now)

    def _request(self, index: int) -> None:
        world, call = self._world, self._calls[index]
        call.began_s, submit = min(call.began_s, world.now), call.edit.task
        task = NewTask(
            handler=submit.handler,
            arguments=bytes([index]),
            key=index + 1,
            debounce_key=call.edit.debounce_key,
            max_delay_s=call.edit.max_delay_s,
            **{name: getattr(submit, name) for name in ("delay_s", "when_due", "priority", "kind", "tenant")},
        )
        submits = [Debounced(task, encode_new_task(task, {}, world.wall_ms, 0, with_tenant=True))]
        self._continue(index, debounced_store.store_debounced(submits, lambda: world.wall_ms, self._is_doomed), None)

    def _is_doomed(self, submit: Debounced, joined: Joined) -> bool:
        world = self._world
        is_doomed = debounced_store.is_doomed(submit, joined, world.ledger.cancels.state.unwanted, world.rules)
        world.invariants.checks["doomed burst"] += is_doomed
        return is_doomed

    def _continue(self, index: int, steps: Steps, answer: Any) -> None:
        try:
            step = steps.throw(answer) if isinstance(answer, LedgerFailed) else steps.send(answer)
        except StopIteration as end:
            self._answered(index, *end.value)
            return
        self._world.after(self._world.ledger_delay_s(), partial(self._perform, index, steps, step))

    def _perform(self, index: int, steps: Steps, step: Command | Write) -> None:
        world, call = self._world, self._calls[index]
        is_lost = world.chance.random() < world.loss
        if isinstance(step, Command):
            world.trace(f"edit {index} proposes {step.fields}")
            name, [answer] = step.fields[1], world.ledger.append(step.fields)
            answer = LedgerFailed("timed out") if is_lost else answer
        else:
            name, answer = "store", ["timed out" if is_lost else None]
            [(key, record)] = step.records
            self._declare(key, call.edit, decode_envelope(record.value).order)
            store = partial(world.kafka.store, "tier", encode_key(key), encode_delayed(record))
            self._requests += 1
            world.after(max(0, record.due_ms - world.wall_ms) / 1000, partial(self._fall_due, store))
        if name == call.edit.dies_after:
            self._requests -= 1
        else:
            world.after(world.ledger_delay_s(), partial(self._continue, index, steps, answer))

    def _fall_due(self, store: partial[None]) -> None:
        self._requests -= 1
        store()

    def _declare(self, key: int, edit: Edit, order: int) -> None:
        """Let the general invariants check the task. They include that tasks of one order never overlap."""
        invariants = self._world.invariants
        self._world.submits.setdefault(key, edit.task._replace(order=order))
        invariants.submitted.setdefault(key, 0.0)
        invariants.cancelled.add(key)  # `check_outcomes` below is more exact

    def _answered(self, index: int, answer: Submitted) -> None:
        world, call = self._world, self._calls[index]
        world.trace(f"edit {index} is answered: {answer}")
        if answer.error is not None:
            world.after(REPEAT_S, partial(self._request, index))
            return
        self._requests -= 1
        world.invariants.checks["burst joined"] += answer.was_bound
        if not call.key:
            call.key, call.accepted_s = answer.key, world.now

    def is_superseded(self, key: int, value: bytes) -> bool:
        """Return whether this record of the task topic will never run."""
        try:
            return self._table.is_superseded(key, revision_of(decode_logged(value)[1]))
        except RecordError:
            return False

    def started(self, key: int, envelope: Envelope) -> None:
        if not envelope.revision:
            return
        call = self._calls[envelope.arguments[0]]
        if key in self._runs:
            if self._runs[key][1] is not call:
                raise Violation(f"arguments changed: key {key} has started with those of two submits")
            return
        for other, (_, earlier) in self._runs.items():
            if _order(earlier.edit) == envelope.order and call.accepted_s < earlier.began_s:
                raise Violation(f"stale arguments: key {key} starts after {other}, with those of an earlier submit")
        self._runs[key] = self._world.now, call

    def check_outcomes(self) -> None:
        """Check that a run has followed each accepted submit, with its arguments or those of a later one."""
        for index, call in enumerate(self._calls):
            if not call.key:
                continue
            if call.key in self._runs:
                started_s, source = self._runs[call.key]
                if started_s < call.began_s or source.accepted_s < call.began_s:
                    raise Violation(f"submit not covered: key {call.key} ran without edit {index}")
            elif self._world.ledger.machine.executed.outcome(call.key) is Outcome.CANCELLED:
                stopped_s = max(self._stopped_s.get(call.key, -1.0), self._purged_s)
                if stopped_s < call.began_s:
                    raise Violation(f"submit not covered: key {call.key} was cancelled before edit {index}")
            if call.edit.start_by_s < self._runs.get(call.key, (math.inf,))[0]:
                raise Violation(f"started late: key {call.key}, for edit {index}")


def _order(edit: Edit) -> int:
    return order_of(NewTask(handler=edit.task.handler, arguments=b"", debounce_key=edit.debounce_key))
