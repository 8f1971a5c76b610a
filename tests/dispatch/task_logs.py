"""Tasks that emit values, the real `LogWriter` on the virtual clock, and the check of what a reader finally sees."""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from quorate.cluster.node.task_logs import log_writer
from quorate.cluster.node.task_logs.log_pages import PageBuilder
from quorate.cluster.node.task_logs.log_writer import LogWriter
from quorate.cluster.node.task_logs.pending_logs import HOLD_S, PendingLogs
from quorate.cluster.values.formats.task_log_group import NodePart, decode_group
from quorate.cluster.values.views.task_logs import LogEntry
from quorate.cluster.worker.recent_logs import RecentLogs
from quorate.consensus import Outcome
from quorate.executor import Guarantee, LogKind, LogRow, Task, encode_value
from quorate.executor.engine import run_logs
from tests.dispatch.guest_scenarios import on_one_guest
from tests.dispatch.invariants import Violation
from tests.dispatch.kafka import PREFIX, Producer
from tests.dispatch.mutant import Mutant
from tests.dispatch.scenario import PLAIN, Scenario, Submit, Trap

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

TURN_S = 0.0005
FIRST, LAST = "first", "last"


def replace_the_writers(stack: ExitStack, clock: Any) -> None:
    """Give the writers the virtual clock, and the runs numbers that depend only on the scenario."""
    firsts = count(0, 1 << 20)
    stack.enter_context(patch.object(log_writer, "time", clock))
    stack.enter_context(patch.object(run_logs, "secrets", SimpleNamespace(randbits=lambda _: next(firsts))))


class Writer(LogWriter):
    def __init__(self, world: World, node: Node) -> None:
        super().__init__(PREFIX, print)
        self._world, self._node, self._turn_s = world, node, float("inf")
        self._thread: Any = SimpleNamespace(start=lambda: None)
        self._wake: Any = SimpleNamespace(set=partial(self._turn_in, 0.0))
        self.open(Producer(world, node))

    def _turn_in(self, wait_s: float) -> None:
        if (at := self._world.now + wait_s + TURN_S) < self._turn_s:
            self._turn_s = at
            self._world.at(at, partial(self._turn_at, at), self._node)

    def _turn_at(self, at: float) -> None:
        if at == self._turn_s:
            self._turn_s, pending, now = float("inf"), self._pending, self._world.now
            waiting_since = [pending._sent_s] * bool(pending._writing) + [
                each.until_s - HOLD_S for each in pending._held
            ]
            self._world.logs.were_late |= any(
                now >= since_s + HOLD_S - log_writer.RETRY_POLL_S for since_s in waiting_since
            )
            self._turn_in(max(0.0, self._turn(now) - now))


class TaskLogs:
    """The logs topic. The logs `were_late` if an outcome may have stopped waiting for them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.groups: list[list[NodePart]] = []
        self.were_late = False

    def is_logging(self, key: int) -> bool:
        share = self._world.scenario.logs
        return bool(share) and random.Random(key).random() < share

    def emitted(self, call: Mapping[int, Task], value: str) -> list[tuple[int, list[LogRow]]]:
        """Return the rows of those tasks of a call that emit this value, by task number."""
        rows = [LogRow(LogKind.VALUE.value, 0, encode_value(value))]
        return [(number, rows) for number, task in call.items() if self.is_logging(task.key)]

    def stored(self, record: bytes) -> None:
        self.groups.append(decode_group(record))

    def check_outcomes(self) -> None:
        """No run shows an entry twice or skips one without a note, and a success has its whole log."""
        world = self._world
        for key in filter(self.is_logging, world.submits):
            runs = defaultdict(list)
            for entry in self._read(key):
                runs[entry.run].append(entry.value if entry.kind is LogKind.VALUE else entry.kind)
            for seen in runs.values():
                if len(set(seen)) < len(seen) or seen[0] not in (FIRST, LogKind.CUT):
                    raise Violation(f"log out of order: key {key} has {seen}")
            if self._has_succeeded_in_a_run(key) and not self.were_late:
                world.invariants.checks["log complete"] += 1
                if [FIRST, LAST, LogKind.END] not in runs.values():
                    raise Violation(f"log lost: key {key} has {list(runs.values())}")

    def _read(self, key: int) -> list[LogEntry]:
        """Read as a follower that changes its node after every group."""
        entries, cursor = [], ""
        for offset, group in enumerate(self.groups):
            page = PageBuilder(key, cursor)
            page.add(offset, group)
            entries, cursor = entries + page.entries, page.cursor
        return entries

    def _has_succeeded_in_a_run(self, key: int) -> bool:
        world = self._world
        is_done = world.ledger.machine.executed.outcome(key) is Outcome.DONE
        has_check = world.invariants.guarantee(key) is Guarantee.EXACTLY_ONCE
        return is_done and not has_check and key not in world.operator.resolved


def _dying_after_the_effect(seed: int) -> Scenario:
    submits = [Submit(PLAIN, 0.5 + 0.01 * number) for number in range(6)]
    return Scenario(seed=seed, submits=submits, logs=1.0, traps=[Trap("mark-sent", "crash")])


def _losing_the_host(seed: int) -> Scenario:
    return replace(on_one_guest(seed, Submit(PLAIN, 0.5, run_s=1.5), traps=[Trap("begun", "crash")]), logs=1.0)


LOG_MUTANTS = {
    "an-outcome-overtakes-its-log": Mutant(
        (PendingLogs, "hold", lambda _, outcomes, *__: outcomes), "log lost", _dying_after_the_effect
    ),
    "the-next-host-gets-no-logs": Mutant((RecentLogs, "send_again", lambda *_: None), "log lost", _losing_the_host),
}
