"""Maps each crash point of the failure matrix to the function of a real node where its breakpoint is set.

`launcher.py` wraps these functions before it starts the node, and `test_frame.py` checks that they still exist. Points
inside a handler or a check are reported by `handlers.py` instead.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from quorate.cluster.node.lifecycle.ledger_calls import Operation
from quorate.cluster.values.formats.envelope import encode_key
from quorate.consensus import ClaimKind

RecordPosition = tuple[str, int, int]  # topic, partition, offset


@dataclass(slots=True, kw_only=True)
class Marked:
    """The current breakpoint and its task. `places` are the Kafka positions at which this node has read the task."""

    point: str
    key: int
    places: set[RecordPosition]

    @property
    def record_key(self) -> bytes:
        return encode_key(self.key)


Concerns = Callable[..., bool]  # (marked, *arguments of the call) -> whether the call involves the marked task


@dataclass(frozen=True, slots=True, kw_only=True)
class Hook:
    """A breakpoint before or after a function. `target` has the form "module:Class.function"."""

    target: str
    concerns: Concerns
    is_after: bool = False


QUEUES: Final = "quorate.cluster.node.dispatch.feed:Feed"
READ: Final = "quorate.cluster.node.dispatch.delivery:Delivery.admit"  # called on the owner, and on a borrower too


def places_read(marked: Marked, _flow: Any, records: Any) -> Iterable[RecordPosition]:
    """Yield the positions of the marked task among these records."""
    for key, offset in zip(records.keys, records.offsets, strict=True):
        if key == marked.record_key:
            yield records.origin.topic, records.origin.partition, offset


def find(target: str) -> tuple[Any, str]:
    """Return the class and the function name of a target. Raises `AttributeError` or `ImportError`."""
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


def _delivered(marked: Marked, flow: Any, batches: Any) -> bool:
    return any(any(places_read(marked, flow, records)) for records, _ in batches)


def _of_pairs(marked: Marked, _calls: Any, pairs: Any, *_: Any, **__: Any) -> bool:
    return any((each if isinstance(each, int) else each[0]) == marked.key for each in pairs)


def _dead_mark(marked: Marked, calls: Any, pairs: Any, *rest: Any, outcome: str = "", **options: Any) -> bool:
    return outcome == "dead" and _of_pairs(marked, calls, pairs)


def _offered(marked: Marked, _executor: Any, tasks: Any) -> bool:
    return any(task.key == marked.key for task in tasks)


def _answered(*operations: Operation) -> Concerns:
    def concerns(marked: Marked, _calls: Any, call: Any, _answers: Any) -> bool:
        return call.call_type.operation in operations and marked.key in set(call.keys())

    return concerns


def _recovered(marked: Marked, calls: Any, call: Any, answers: Any) -> bool:
    if not _answered(Operation.CLAIM)(marked, calls, call, answers):
        return False
    return bool(answers[call.keys().index(marked.key)].kind is ClaimKind.RECOVER)


def _stored(part: str) -> Concerns:
    """Match writes of the marked task to a topic with this part in its name."""

    def concerns(marked: Marked, _producer: Any, topic: str, records: Any, *_: Any, **__: Any) -> bool:
        return part in topic.split(".") and any(key == marked.record_key for key, _ in records)

    return concerns


def _due(marked: Marked, _flow: Any, due: Any) -> bool:
    return any(waiting.record.key == marked.record_key for waiting in due)


def _step(marked: Marked, _flow: Any, step: Any) -> bool:
    return bool(step.key == marked.record_key)


def _checked(marked: Marked, _rules: Any, task: Any, _answer: Any) -> bool:
    return bool(task.key == marked.key)


def _settled(marked: Marked, _queues: Any, origin: Any, offsets: Any) -> bool:
    return any((origin.topic, origin.partition, offset) in marked.places for offset in offsets)


def _committed(marked: Marked, saved: Any, committed: int, _metadata: str) -> bool:
    return any(place[:2] == saved._partition and committed > place[2] for place in tuple(marked.places))


PRODUCE = "quorate.cluster.kafka.writing.producer:TaskProducer.produce_many"
STORE = "quorate.cluster.kafka.writing.producer:TaskProducer.send"
ANSWER = "quorate.cluster.node.lifecycle.ledger_calls:LedgerCalls._event"
CONFIRM = "quorate.cluster.kafka.consuming.saving:SavedProgress.confirm"
DELAYS = "quorate.cluster.node.delays.delay_flow:DelayFlow"
EXECUTE = "quorate.consensus.key_calls:KeyCalls.execute_future"
CHECKED = "quorate.cluster.node.lifecycle.run_rules:RunRules.checked"

HOOKS: Final = {
    "reserved": Hook(
        target="quorate.cluster.node.submitting.key_blocks:KeyBlocks.reserve", concerns=_any, is_after=True
    ),
    "before-produce": Hook(target=PRODUCE, concerns=_produced),
    "after-ack": Hook(target=PRODUCE, concerns=_produced, is_after=True),
    "delivered": Hook(
        target="quorate.cluster.node.lifecycle.record_classifier:RecordClassifier.events_of", concerns=_delivered
    ),
    "before-claim": Hook(target="quorate.consensus.key_calls:KeyCalls.claim_future", concerns=_of_pairs),
    "after-claim": Hook(target=ANSWER, concerns=_answered(Operation.CLAIM)),
    "before-run": Hook(target="quorate.executor.engine.executor:Executor.offer", concerns=_offered),
    "after-outcome": Hook(target=STORE, concerns=_stored("results")),
    "after-result": Hook(target=EXECUTE, concerns=_of_pairs),
    "mark-sent": Hook(target=EXECUTE, concerns=_of_pairs, is_after=True),
    "mark-committed": Hook(target=ANSWER, concerns=_answered(Operation.MARK, Operation.MARK_UNCLAIMED)),
    "before-offset": Hook(target=f"{QUEUES}.complete", concerns=_settled),
    "after-offset": Hook(target=CONFIRM, concerns=_committed, is_after=True),
    "before-retry": Hook(target=STORE, concerns=_stored("delay")),
    "after-retry": Hook(target="quorate.consensus.key_calls:KeyCalls.fail_future", concerns=_of_pairs),
    "after-fail": Hook(target=ANSWER, concerns=_answered(Operation.FAIL)),
    "retry-due": Hook(target=f"{DELAYS}._fire", concerns=_due),
    "retry-moved": Hook(target=f"{DELAYS}._complete", concerns=_step),
    "check-answered": Hook(target=CHECKED, concerns=_checked),
    "recovery-claimed": Hook(target=ANSWER, concerns=_recovered),
    "recovery-answered": Hook(target=CHECKED, concerns=_checked),
    "before-dead": Hook(target=STORE, concerns=_stored("dead")),
    "after-dead": Hook(target=EXECUTE, concerns=_dead_mark),
    "before-doubt": Hook(target="quorate.consensus.key_calls:KeyCalls.doubt_future", concerns=_of_pairs),
    "after-doubt": Hook(target=ANSWER, concerns=_answered(Operation.DOUBT)),
    "given-back": Hook(target=f"{QUEUES}.give_back", concerns=_settled, is_after=True),
}
REPORTED: Final = frozenset(
    {"begun", "in-effect", "after-effect", "check-asked", "recovery-asked"}
)  # by the handler or the check
