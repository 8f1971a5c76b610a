"""Simulated clients that make random ledger calls and record the outcomes.

A client uses one node and has one call open at a time. Clients share the keys and claims that they have received, so
their calls conflict: claims of held keys, late marks and stale attempts. A call with an unknown outcome is sometimes
repeated under the same call ID.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING, Any

from quorate.consensus import operations
from quorate.consensus.errors import ConsensusError, OutcomeUnknown, Refused
from quorate.consensus.ledger.claim import ClaimKind, Decision
from quorate.consensus.operations import ClaimAnswer, Operation
from quorate.consensus.replica.group_commit import Call
from tests.simulation.checkers.calls import CallOutcome, CallRecord
from tests.simulation.machines.tally import NOTE
from tests.simulation.runs.fan_out import FanOut

if TYPE_CHECKING:
    from tests.simulation.machines.node import SimNode
    from tests.simulation.runs.cluster import Cluster

PROBE_S = 20.0
DEADLINES_S = (0.5, 2.0, 5.0)
KEYS_KEPT = 60  # few, so that clients conflict
GROUP_CHANGE_TRIES = 20
PADDING_BYTES = (0, 0, 0, 20, 300, 3000, 20000)


RUNS_KEPT = 30
CALL_WEIGHTS = {  # relative frequencies
    "tally": 30,
    "claim": 25,
    "execute claimed": 12,
    "fail": 6,
    "release": 2,
    "execute": 5,
    "reserve": 8,
    "barrier": 8,
    "bind": 3,
    "unbind": 1,
    "fan out": 8,
    "cancel": 2,
    "doubt": 2,
    "resolve": 1,
}
Run = tuple[int, int]  # (key, attempt) of a granted claim


@dataclass(frozen=True, slots=True)
class Request:
    """A call to make. `on_commit` receives its answer if it is committed."""

    what: str
    operation: Operation[Any]
    number: int = 0
    on_commit: Callable[[Any], None] = lambda _: None


class Workload:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._rng = Random(f"{cluster.plan.seed}/clients")
        self._stopped = False
        self.records = 0
        self.outcome_counts: dict[tuple[str, CallOutcome], int] = {}
        self._numbers = 0
        self._keys: list[int] = []
        self._runs: list[Run] = []
        self._failed: list[Run] = []
        self._values = 0
        self._fan_out = FanOut(cluster.timeline)

    def start(self) -> None:
        for number in range(self._cluster.plan.clients):
            rng = Random(f"{self._cluster.plan.seed}/client/{number}")
            self._think(number, rng)

    def stop(self) -> None:
        self._stopped = True

    def probe(self, node: SimNode) -> CallRecord:
        """Start a call that a healed cluster must answer."""
        return self.call(node, "barrier", operations.barrier(), PROBE_S)

    def change_group(
        self, change: Callable[[tuple[str, ...]], tuple[str, ...]], tries: int = GROUP_CHANGE_TRIES
    ) -> None:
        """Change the membership, with retries, since the leader refuses while another change is pending."""
        cluster = self._cluster
        before = cluster.group()
        after = change(before)
        leader = cluster.leader()
        if before == after or self._stopped or tries == 0:
            return

        def again(record: CallRecord) -> None:
            cluster.timeline.after(0.5, lambda: self.change_group(change, tries - 1))

        if leader is None or leader.paused:
            cluster.timeline.after(0.5, lambda: self.change_group(change, tries - 1))
        else:
            self.call(leader, "change group", operations.change_group(before, after), 2.0, then=again)

    def call(
        self,
        node: SimNode,
        what: str,
        operation: Operation[Any],
        timeout_s: float,
        *,
        number: int = 0,
        then: Callable[[CallRecord], None] | None = None,
    ) -> CallRecord:
        """Start a call on a running node. `then` is scheduled when the call ends or the node crashes."""
        record, call = self._prepare(node, what, operation, timeout_s, number, then)
        node.run_as_node(lambda: node.replica.add(call))
        node.arrived()
        return record

    def repeat(
        self,
        node: SimNode,
        former: CallRecord,
        operation: Operation[Any],
        timeout_s: float,
        then: Callable[[CallRecord], None],
    ) -> None:
        record, call = self._prepare(node, former.what, operation, timeout_s, former.number, then)
        record.noted_before, record.executed_before = (former.noted_before, former.executed_before)  # the same call
        node.run_as_node(lambda: node.replica.repeat(former.details["call_id"], call))
        node.arrived()

    def _prepare(
        self,
        node: SimNode,
        what: str,
        operation: Operation[Any],
        timeout_s: float,
        number: int,
        then: Callable[[CallRecord], None] | None,
    ) -> tuple[CallRecord, Call]:
        cluster = self._cluster
        self.records += 1
        record = CallRecord(
            id=self.records,
            what=what,
            node=node.name,
            life=node.lives,
            started_s=cluster.timeline.now_s,
            deadline=node.clock.boot_s + cluster.timeline.now_s + timeout_s,
            number=number,
        )

        def end(raw: Any, error: ConsensusError | None) -> None:
            record.ended_s = node.clock.now_s()
            if error is None:
                record.outcome, record.answer = CallOutcome.COMMITTED, operation.read(raw)
            else:
                record.why = str(error)
                is_unknown = isinstance(error, OutcomeUnknown) and not isinstance(error, Refused)
                record.outcome = CallOutcome.UNKNOWN if is_unknown else CallOutcome.REFUSED
                record.details["call_id"] = getattr(error, "call_id", None)
            self._count(record)
            cluster.checkers.call_ended(node, record)
            if then is not None:
                cluster.timeline.at(record.ended_s, lambda: then(record))

        call = Call(
            command=operation.command,
            end=end,
            deadline=record.deadline,
            size_bytes=operation.size_bytes,
            needs_session=operation.needs_session,
            is_membership_change=operation.is_membership_change,
        )
        record.details["then"] = then
        cluster.checkers.call_began(record)
        return record, call

    def lost(self, record: CallRecord) -> None:
        """Record a call whose node crashed."""
        self._count(record)
        then = record.details["then"]
        if then is not None:
            self._cluster.timeline.after(0.01, lambda: then(record))

    def _count(self, record: CallRecord) -> None:
        kind = (record.what, record.outcome)
        self.outcome_counts[kind] = self.outcome_counts.get(kind, 0) + 1

    # -- one client

    def _think(self, number: int, rng: Random) -> None:
        if not self._stopped:
            pause_s = rng.expovariate(1 / self._cluster.plan.think_s)
            self._cluster.timeline.after(pause_s, lambda: self._act(number, rng))

    def _act(self, number: int, rng: Random) -> None:
        names = sorted(self._cluster.nodes)
        node = self._cluster.nodes[names[number % len(names)]]
        if self._stopped or not node.reachable():
            self._think(number, rng)
            return
        request = self._draw(rng)
        timeout_s = rng.choice(DEADLINES_S)

        def then(record: CallRecord) -> None:
            if record.outcome is CallOutcome.COMMITTED:
                request.on_commit(record.answer)
            again = record.outcome is CallOutcome.UNKNOWN and record.details.get("call_id") and rng.random() < 0.5
            if again and node.reachable() and not self._stopped and node.lives == record.life:
                self.repeat(node, record, request.operation, timeout_s, lambda _: self._think(number, rng))
            else:
                self._think(number, rng)

        self.call(node, request.what, request.operation, timeout_s, number=request.number, then=then)

    def _draw(self, rng: Random) -> Request:
        what = rng.choices(list(CALL_WEIGHTS), list(CALL_WEIGHTS.values()))[0]
        if what == "reserve" or (not self._keys and what not in ("tally", "barrier")):
            return Request("reserve", operations.reserve(rng.choice((1, 2, 5, 64, 4096))), on_commit=self._reserved)
        match what:
            case "claim":
                records = self._records(rng)
                keys = [key for key, _ in records]
                return Request(what, operations.claim(records), on_commit=lambda answers: self._claimed(keys, answers))
            case "execute claimed" | "fail" | "release" if self._runs:
                taken = [self._runs.pop(rng.randrange(len(self._runs))) for _ in range(min(len(self._runs), 3))]
                runs = list(dict(taken).items())
                if what == "execute claimed":
                    return Request(what, operations.execute(runs, rng.choice(("done", "done", "dead"))))
                if what == "fail":
                    return Request(what, operations.fail(runs), on_commit=lambda answers: self._ended(runs, answers))
                return Request(what, operations.release(runs))
            case "execute":
                keys = sorted(rng.choices(self._keys, k=rng.choice((1, 1, 3))))
                return Request(what, operations.execute(keys, rng.choice(("done", "abandoned"))))
            case "bind":
                self._values += rng.random() < 0.5
                return Request(what, operations.bind(f"order:{self._values}", rng.choice(self._keys), 1 << 50))
            case "fan out" if (step := self._fan_out.next_call(rng)) is not None:
                return Request(what, step.operation, on_commit=step.on_commit)
            case "unbind":
                return Request(what, operations.unbind(f"order:{rng.randint(0, self._values)}"))
            case "cancel":
                return Request(what, operations.cancel([rng.choice(self._keys)]))
            case "doubt" if self._runs:
                return Request(what, operations.doubt([rng.choice(self._runs)[0]], "the check could not tell"))
            case "resolve":
                return Request(what, operations.resolve([rng.choice(self._keys)], rng.choice(list(Decision))))
            case "barrier":
                return Request(what, operations.barrier())
        self._numbers += 1
        return Request("tally", note(self._numbers, rng.choice(PADDING_BYTES)), number=self._numbers)

    def _records(self, rng: Random) -> list[Run]:
        """Choose (key, previous attempt) pairs to claim: new, previously failed or stale."""
        records: dict[int, int] = {}
        for _ in range(rng.choice((1, 1, 2, 5))):
            if self._failed and rng.random() < 0.4:
                key, attempt = rng.choice(self._failed)
                records[key] = attempt
            else:
                records[rng.choice(self._keys)] = 0
        return list(records.items())

    def _reserved(self, block: range) -> None:
        self._keys += block[:10]
        self._fan_out.unused_keys += block[10:64]
        del self._keys[:-KEYS_KEPT]

    def _claimed(self, keys: list[int], answers: list[ClaimAnswer]) -> None:
        for key, answer in zip(keys, answers, strict=True):
            if answer.kind in (ClaimKind.GO, ClaimKind.RECOVER, ClaimKind.RESOLVED):
                self._runs.append((key, answer.attempt))
        del self._runs[:-RUNS_KEPT]

    def _ended(self, runs: list[Run], answers: list[bool]) -> None:
        self._failed += [run for run, ended in zip(runs, answers, strict=True) if ended]
        del self._failed[:-RUNS_KEPT]


def note(number: int, padding_bytes: int) -> Operation[int]:
    padding = bytes(padding_bytes)
    return Operation(command=lambda _: [NOTE, number, padding], read=int, size_bytes=32 + padding_bytes)
