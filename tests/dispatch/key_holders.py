"""Clients that hold blocks of keys while the ledger is restored or rolled back: their scenario and mutants."""

from __future__ import annotations

import random
from contextlib import suppress
from typing import TYPE_CHECKING

from quorate import Unavailable
from quorate.cluster.node.recovery import ledger_rebuild, rollback
from quorate.cluster.node.submitting.key_blocks import KeyBlocks
from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.values.formats.ledger_progress import LedgerProgress
from quorate.cluster.values.formats.owner_record import LedgerLoss
from quorate.cluster.values.refusals import refuse_key
from tests.dispatch.invariants import Violation
from tests.dispatch.mutant import Mutant
from tests.dispatch.restores import DOWN_S, LedgerCalls
from tests.dispatch.scenario import ONCE, PLAIN, RECOVERIES, Change, Scenario, Submit

if TYPE_CHECKING:
    from tests.dispatch.world import World

AFTER_LAST_CHANGE_S = DOWN_S + 3.0


class KeyHolder:
    """A client that reserves `block` keys at a time through the real `KeyBlocks`, and submits a task now and then."""

    def __init__(self, world: World, handler: str, block: int) -> None:
        self._world, self._handler, self._block = world, handler, block
        self._keys: list[int] = []
        is_noticed = all(change.action != "roll_back_unnoticed" for change in world.scenario.changes)
        is_at_most_once = handler == PLAIN and is_noticed and world.chance.random() < 0.5
        self._options = {"guarantee": "at-most-once"} if is_at_most_once else {}
        self.until_s = max(change.at_s for change in world.scenario.changes) + AFTER_LAST_CHANGE_S
        world.after(world.jitter(2.0), self._act)

    def _act(self) -> None:
        world = self._world
        if world.now >= self.until_s:
            return
        world.after(world.jitter(1.0), self._act)
        if world.restores.is_stopped:
            return
        if not self._keys or world.chance.random() < 0.15:  # a new process saves the old keys for later
            with suppress(Unavailable):
                self._reserve()
        elif not world.kafka.is_down:
            self._submit(self._keys.pop(0))

    def _reserve(self) -> None:
        world = self._world
        keys = KeyBlocks(LedgerCalls(world), world.restores.gate).reserve(self._block, timeout_s=0.0)
        if shared := [key for key in keys if key in world.held_keys or key in world.submits]:
            raise Violation(f"shared key: {shared[0]} was issued for two tasks")
        world.held_keys |= dict.fromkeys(keys, world.restores.count)
        self._keys += keys

    def _submit(self, key: int) -> None:
        world = self._world
        if refusal := refuse_key(key, world.ledger.machine.skips.reserved()):
            raise Violation(f"held key refused: {refusal.error}")
        world.invariants.checks["key outlived its ledger"] += world.held_keys[key] < world.restores.count
        world.add(Submit(self._handler, world.now, world.chance.choice((0.001, 0.05, 1.0)), **self._options), key)


def holding(seed: int) -> Scenario:
    """Return clients that keep running through up to three recoveries, some of them during a Kafka outage."""
    chance, changes, at_s = random.Random(f"holding {seed}"), list[Change](), 0.0
    actions = chance.choices(RECOVERIES, k=chance.randint(1, 3))
    for action in actions:
        at_s += chance.uniform(2.0, 5.0)
        if chance.random() < 0.3:
            changes.append(Change(at_s - 1.5, "crash_broker"))
        changes.append(Change(at_s, action))
        at_s += DOWN_S + 0.5
    # A rollback by less than a heartbeat forgets claims without a check, as the manual says.
    handlers = (PLAIN,) if "roll_back_unnoticed" in actions else (PLAIN, ONCE)
    holders = [(chance.choice(handlers), chance.choice((1, 4, 64, 64, 300))) for _ in range(chance.choice((2, 5)))]
    return Scenario(
        seed=seed, submits=[Submit(PLAIN)], changes=changes, nodes=chance.choice((1, 3)), key_holders=holders
    )


_NO_SKIP_AT_START = rollback, "skip_keys_below", lambda *_: None
KEY_MUTANTS = {
    "a-restore-resumes-above-the-keys-in-kafka": Mutant(
        [(ledger_rebuild, "first_key_after_loss", lambda _, newest: newest + 1), _NO_SKIP_AT_START],
        "shared key",
        holding,
    ),
    "a-start-trusts-the-ledger": Mutant(_NO_SKIP_AT_START, "shared key", holding),
    "keys-pass-the-ceiling": Mutant((KeyGate, "await_ceiling_above", lambda *_: None), "shared key", holding),
    "a-restore-reruns-at-most-once-tasks": Mutant(
        (LedgerLoss, "may_have_started", lambda *_: False), "at-most-once task started twice", holding
    ),
    "a-rollback-is-not-noticed": Mutant((LedgerProgress, "lag_behind", lambda *_: ""), "rollback", holding),
}
