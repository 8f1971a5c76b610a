"""How a real node is stopped at a point: which function is about to be called, or has just returned, with the marked task in its hands.

Nothing in the product knows of this: the launcher (`launcher.py`) wraps these functions before it starts the node, and `test_hooks.py` sees
to it that each of them still exists. Points within a handler or a check have no function here: those report themselves (`handlers.py`).
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from quorate.cluster.engine.life.ledger_calls import CallKind
from quorate.cluster.values.envelope import encode_key
from quorate.consensus import ClaimKind

Place = tuple[str, int, int]  # topic, partition, offset


@dataclass(slots=True, kw_only=True)
class Marked:
    """The task that is to be stopped; what the launcher was told last. `places`: where this node has read it."""

    point: str
    key: int
    places: set[Place]

    @property
    def record_key(self) -> bytes:
        return encode_key(self.key)


Concerns = Callable[..., bool]  # (marked, *arguments of the call, and what it returned if `is_after`)


@dataclass(frozen=True, slots=True, kw_only=True)
class Hook:
    """`target`: "module:Class.function"."""

    target: str
    concerns: Concerns
    is_after: bool = False


READ: Final = "quorate.cluster.node.flow.flow_thread:FlowThread.deliver"


def places_read(marked: Marked, _flow: Any, records: Any) -> Iterable[Place]:
    """Where in this delivery the marked task stands."""
    for key, offset in zip(records.keys, records.offsets, strict=True):
        if key == marked.record_key:
            yield records.place.topic, records.place.partition, offset


def find(target: str) -> tuple[Any, str]:
    """The class, and the name of its function. Raises AttributeError, ImportError."""
    module, _, path = target.partition(":")
    owner: Any = importlib.import_module(module)
    *classes, name = path.split(".")
    for each in classes:
        owner = getattr(owner, each)
    if name not in vars(owner):
        raise AttributeError(f"{target}: {owner} has no {name} of its own")
    return owner, name


def _any(_marked: Marked, *_: Any, **__: Any) -> bool:
    return True


def _produced(marked: Marked, _producer: Any, records: Any, *_: Any, **__: Any) -> bool:
    return any(key == marked.record_key for _, key, _ in records)


def _delivered(marked: Marked, flow: Any, records: Any) -> bool:
    return any(places_read(marked, flow, records))


def _of_pairs(marked: Marked, _calls: Any, pairs: Any, *_: Any, **__: Any) -> bool:
    return any((each if isinstance(each, int) else each[0]) == marked.key for each in pairs)


def _dead_mark(marked: Marked, calls: Any, pairs: Any, *rest: Any, outcome: str = "", **options: Any) -> bool:
    return outcome == "dead" and _of_pairs(marked, calls, pairs)


def _offered(marked: Marked, _executor: Any, tasks: Any) -> bool:
    return any(task.key == marked.key for task in tasks)


def _answered(*sorts: CallKind) -> Concerns:
    def concerns(marked: Marked, _asking: Any, call: Any, _answers: Any) -> bool:
        return call.queue[0] in sorts and marked.key in set(call.keys())

    return concerns


def _recovered(marked: Marked, asking: Any, call: Any, answers: Any) -> bool:
    if not _answered(CallKind.CLAIM)(marked, asking, call, answers):
        return False
    return bool(answers[call.keys().index(marked.key)].kind is ClaimKind.RECOVER)


def _stored(word: str) -> Concerns:
    """`word`: of the topic's name."""

    def concerns(marked: Marked, _producer: Any, topic: str, records: Any, *_: Any) -> bool:
        return word in topic.split(".") and any(key == marked.record_key for key, _ in records)

    return concerns


def _moved(marked: Marked, _delayer: Any, move: Any) -> bool:
    return "delay" not in move.topic.split(".") and _steps(marked, None, move.steps)


def _steps(marked: Marked, _flow: Any, steps: Any) -> bool:
    return any(step.key == marked.record_key for step in steps)


def _checked(marked: Marked, _rules: Any, task: Any, _word: Any) -> bool:
    return bool(task.key == marked.key)


def _completed(marked: Marked, commits: Any, place: Any, offsets: Any) -> bool:
    return any((commits.topic, place.partition, offset) in marked.places for offset in offsets)


def _committed(marked: Marked, commits: Any, *_: Any, **__: Any) -> bool:
    for topic, partition, offset in marked.places:
        assignment = commits._assignments.get(partition)
        if topic == commits.topic and assignment is not None and (assignment.window.committed or 0) > offset:
            return True
    return False


PRODUCE = "quorate.cluster.kafka.writing.producer:TaskProducer.produce_many"
STORE = "quorate.cluster.kafka.writing.producer:TaskProducer.send"
ANSWER = "quorate.cluster.engine.life.ledger_calls:LedgerCalls._event"
COMPLETE = "quorate.cluster.kafka.commits:Commits.complete"
EXECUTE = "quorate.consensus.key_calls:KeyCalls.execute_future"
CHECKED = "quorate.cluster.engine.life.run_rules:RunRules.checked"

HOOKS: Final = {
    "reserved": Hook(target="quorate.cluster.node.submitting.submits:Submits.reserve", concerns=_any, is_after=True),
    "before-produce": Hook(target=PRODUCE, concerns=_produced),
    "after-ack": Hook(target=PRODUCE, concerns=_produced, is_after=True),
    "delivered": Hook(target=READ, concerns=_delivered),
    "before-claim": Hook(target="quorate.consensus.key_calls:KeyCalls.claim_future", concerns=_of_pairs),
    "after-claim": Hook(target=ANSWER, concerns=_answered(CallKind.CLAIM)),
    "before-run": Hook(target="quorate.executor.executor:Executor.offer", concerns=_offered),
    "after-outcome": Hook(target=STORE, concerns=_stored("results")),
    "after-result": Hook(target=EXECUTE, concerns=_of_pairs),
    "mark-sent": Hook(target=EXECUTE, concerns=_of_pairs, is_after=True),
    "mark-committed": Hook(target=ANSWER, concerns=_answered(CallKind.EXECUTE, CallKind.EXECUTE_UNCLAIMED)),
    "before-offset": Hook(target=COMPLETE, concerns=_completed),
    "after-offset": Hook(target="quorate.cluster.kafka.commits:Commits.commit", concerns=_committed, is_after=True),
    "before-retry": Hook(target=STORE, concerns=_stored("delay")),
    "after-retry": Hook(target="quorate.consensus.key_calls:KeyCalls.fail_future", concerns=_of_pairs),
    "after-fail": Hook(target=ANSWER, concerns=_answered(CallKind.FAIL)),
    "retry-due": Hook(target="quorate.cluster.node.delays.delayer:Delayer._send", concerns=_moved),
    "retry-moved": Hook(target="quorate.cluster.engine.delay.delay_flow:DelayFlow.kept", concerns=_steps),
    "check-answered": Hook(target=CHECKED, concerns=_checked),
    "recovery-claimed": Hook(target=ANSWER, concerns=_recovered),
    "recovery-answered": Hook(target=CHECKED, concerns=_checked),
    "before-dead": Hook(target=STORE, concerns=_stored("dead")),
    "after-dead": Hook(target=EXECUTE, concerns=_dead_mark),
    "before-doubt": Hook(target="quorate.consensus.key_calls:KeyCalls.doubt_future", concerns=_of_pairs),
    "after-doubt": Hook(target=STORE, concerns=_stored("parked")),
    "parked": Hook(target=COMPLETE, concerns=_completed),
}
REPORTED: Final = frozenset(
    {"begun", "in-effect", "after-effect", "check-asked", "recovery-asked"}
)  # by the handler or the check
