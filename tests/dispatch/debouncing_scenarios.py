"""Scenarios with debounced submits, and the mutants that they must catch."""

from __future__ import annotations

import random
from dataclasses import replace
from typing import Any

from quorate.cluster.node.ordering.bursts import BurstTable
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.submitting import debounced_store
from tests.dispatch.mutant import Mutant
from tests.dispatch.scenario import FAULTS, ONCE, PLAIN, Change, Edit, Scenario, Submit


def with_edits(base: Scenario) -> Scenario:
    """Add debounced submits to half of the scenarios."""
    chance = random.Random(f"edits {base.seed}")
    return replace(base, edits=_edits(chance, chance.choice((0, 0, 6, 20)), after=("cancel",)))


def editing(seed: int) -> Scenario:
    """Return only debounced submits, some just after a cancellation or a purge. Odd seeds have faults."""
    chance = random.Random(f"editing {seed}")
    actions = chance.choices((*FAULTS, "drain"), k=2 * (seed % 2))
    return Scenario(
        seed=seed,
        submits=[],
        edits=_edits(chance, 40, after=("cancel", "purge")),
        changes=[Change(chance.uniform(0, 4), action, chance.randrange(2)) for action in actions],
        nodes=2,
        lag_s=chance.choice((0.02, 0.3)),
        loss=0.2 * (seed % 2),
    )


def typing(seed: int) -> Scenario:
    """Return submits that never pause, and of which the first must start soon after its maximum delay."""
    edits = [Edit(Submit(PLAIN, 0.5 + number / 200, delay_s=0.2), "a", max_delay_s=0.3) for number in range(250)]
    return Scenario(seed=seed, submits=[], edits=[edits[0]._replace(start_by_s=1.7), *edits[1:]], nodes=1, lag_s=0.004)


def _edits(chance: random.Random, count: int, after: tuple[str, ...]) -> list[Edit]:
    bursts = [chance.uniform(0, 4) for _ in range(4)]
    return [
        Edit(
            Submit(
                chance.choice((PLAIN, PLAIN, ONCE)),
                at_s=chance.choice(bursts) + chance.choice((0.02, 0.6)) * chance.random(),
                run_s=chance.choice((0.01, 0.3, 1.0)),
                failures=chance.choice((0, 0, 0, 1)),
                records=chance.choice((1, 1, 2)),
                delay_s=chance.choice((0.0, 0.1, 0.4)),
                when_due=chance.choice(("run", "requeue")),
                priority=chance.choice(("normal", "high")),
                tenant=chance.choice(("", "", "c")),
            ),
            debounce_key=chance.choice("aab"),
            max_delay_s=chance.choice((0.0, 0.5)),
            dies_after=chance.choices(("", "join", "store"), (12, 1, 1))[0],
            after=chance.choice(after) if chance.random() < 0.08 else "",
        )
        for _ in range(count)
    ]


def _close_beside_the_order(self: OrderTable, order: int, key: int, context: Any) -> None:
    for earlier in self.keys_of(order):
        self.dequeue(order, earlier, context)
    _enqueue(self, order, key, context)


def _confirm_although_closed(self: BurstTable, *row: int, context: Any) -> bool:
    return _confirm(self, *row, context=context) or self.get(row[0]) is not None


def _join_without_a_deadline(self: BurstTable, order: int, submit_key: int, _: int, **more: Any) -> Any:
    return _join(self, order, submit_key, 0, **more)


def _join_as_a_new_submit(self: BurstTable, order: int, _: int, max_delay_ms: int, **more: Any) -> Any:
    return _join(self, order, 0, max_delay_ms, **more)


_enqueue, _confirm, _join = OrderTable.enqueue, BurstTable._confirm, BurstTable._join

DEBOUNCING_MUTANTS = {
    "a-burst-closes-during-a-run": Mutant(
        [(OrderTable, "is_idle", lambda *_: True), (OrderTable, "enqueue", _close_beside_the_order)],
        "out of order",
        editing,
    ),
    "a-closed-burst-accepts-a-submit": Mutant(
        (BurstTable, "_confirm", _confirm_although_closed), "submit not covered", editing
    ),
    "a-submit-joins-a-doomed-task": Mutant(
        (debounced_store, "is_doomed", lambda *_: False), "submit not covered", editing
    ),
    "a-late-copy-is-a-new-submit": Mutant((BurstTable, "_join", _join_as_a_new_submit), "stale arguments", editing),
    "a-burst-has-no-deadline": Mutant((BurstTable, "_join", _join_without_a_deadline), "started late", typing),
}
