"""The steps of debounced submits: join a burst, store the record, and confirm it (`ordering/bursts.py`).

`store_debounced` is a generator that does no I/O. It yields each ledger command or Kafka write, and is sent the answer.
A node, the in-memory cluster and the simulation all drive it.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Generator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.ordering.bursts import BURSTS_MAX, ROWS_MAX, Joined, cancel, confirm, join
from quorate.cluster.values.formats.delayed_record import Delayed
from quorate.cluster.values.formats.envelope import REVISION, decode_envelope, encode_envelope
from quorate.cluster.values.log.delay_tiers import due_ms
from quorate.cluster.values.log.topics import DUE
from quorate.cluster.values.refusals import STILL_WRITING, order_of, tenant_digest
from quorate.cluster.values.task import NewTask, Submitted
from quorate.cluster.values.timing import WhenDue

ROUNDS_MAX = 4  # how often a submit joins a burst that is then closed without it
FULL_RETRY_S = 1.0
REVISION_BYTES_MAX = 32  # what the revision adds to an envelope
TABLE_IS_FULL = f"the cluster has {BURSTS_MAX:,} unfinished debounced tasks: submit again when some have finished"


class Debounced(NamedTuple):
    """A validated task, its envelope without a revision, and its lane. `task.key` is the submit key, or 0.

    `earlier` is the join of an earlier request for this submit, whose write is in flight. The submit continues from
    there, as that request would have.
    """

    task: NewTask
    envelope: bytes
    lane: str = ""
    earlier: Joined | None = None


class Command(NamedTuple):
    """Apply this command in the ledger. Send its answer back, or throw `LedgerFailed`."""

    fields: list[Any]


class Write(NamedTuple):
    """Store each (key, record) in a delay tier with `acks=all`. Send back None for each, or the reason for its failure.

    `covered` has, for each record, the joins of its submits by submit key. The last join has the record's revision.
    """

    records: Sequence[tuple[int, Delayed]]
    covered: Sequence[Sequence[tuple[int, Joined]]]


class LedgerFailed(Exception):
    """A command got no answer, and may or may not take effect."""


Steps = Generator[Command | Write, Any, list[Submitted]]
IsDoomed = Callable[[Debounced, Joined], bool]


def is_doomed(submit: Debounced, joined: Joined, cancelling: Container[int], rules: OperatorRules) -> bool:
    """Return whether a cancellation or purge from before this submit applies to the task that it has joined."""
    handler, tenant = submit.task.handler, tenant_digest(submit.task.tenant)
    is_purged = joined.revision > 1 and rules.is_purged(handler, submit.lane, joined.opened_ms, tenant)
    return is_purged or joined.key in cancelling


def run_steps(steps: Steps, perform: Callable[[Command | Write], Any]) -> list[Submitted]:
    """Pass each step to `perform`, which may raise `LedgerFailed`, and return the answers to the submits."""
    try:
        step = next(steps)
        while True:
            try:
                answer = perform(step)
            except LedgerFailed as error:
                step = steps.throw(error)
            else:
                step = steps.send(answer)
    except StopIteration as end:
        answers: list[Submitted] = end.value
        return answers


def store_debounced(submits: Sequence[Debounced], now_ms: Callable[[], int], is_doomed: IsDoomed) -> Steps:
    """Store the submits in order, and return their answers. `is_doomed` must read a replica that has applied the join."""
    answers: dict[int, Submitted] = {}
    try:
        for first in range(0, len(submits), ROWS_MAX):
            part = dict(enumerate(submits[first : first + ROWS_MAX], first))
            for number in range(ROUNDS_MAX):
                if pending := {index: submit for index, submit in part.items() if index not in answers}:
                    yield from _round(pending, answers, now_ms(), is_doomed, is_first=not number)
            if any(index not in answers or answers[index].error for index in part):
                break  # the caller repeats the failed submits, which must not replace the arguments of later ones
        why = "it, or an earlier submit of this call, could not join a task"
    except LedgerFailed as error:
        why = str(error)
    return [answers.get(index) or _failed(submit, why) for index, submit in enumerate(submits)]


def _round(
    submits: Mapping[int, Debounced], answers: dict[int, Submitted], now_ms: int, is_doomed: IsDoomed, *, is_first: bool
) -> Generator[Command | Write, Any, None]:
    """Take the three steps once, and add to `answers` unless a submit must join again."""

    def fail(indexes: Sequence[int], why: str, **fields: Any) -> None:
        answers.update((index, replace(_failed(submits[index], why), **fields)) for index in indexes)

    joins = yield from _join(submits, now_ms, is_first)
    groups: dict[int, list[int]] = {}  # the indexes of the submits, by the key of their task
    for index, (key, revision, _, _) in joins.items():
        if not key:
            fail([index], TABLE_IS_FULL, code="resource-exhausted", retry_after_s=FULL_RETRY_S)
        elif not revision:
            answers[index] = Submitted(key=key, was_bound=True)
        else:
            groups.setdefault(key, []).append(index)
    # Such a task could be dropped at any moment, and these submits with it. The next round opens a new burst.
    if doomed := [key for key, (first, *_) in groups.items() if is_doomed(submits[first], joins[first])]:
        yield Command(cancel(doomed))
        for key in doomed:
            del groups[key]
    if not groups:
        return

    # Only the last submit of each task is stored. Its record covers the others.
    reasons = yield Write(
        [_revision(submits[last], joins[last], now_ms) for *_, last in groups.values()],
        [[(submits[index].task.key, joins[index]) for index in indexes] for indexes in groups.values()],
    )
    stored: list[tuple[int, Joined]] = []
    for indexes, reason in zip(groups.values(), reasons, strict=True):
        if reason is None:
            stored += ((index, joins[indexes[-1]]) for index in indexes)
        else:
            fail(indexes, f"Kafka did not acknowledge it ({reason})", is_writing=reason == STILL_WRITING)
    if not stored:
        return

    verdicts = yield Command(confirm((last.key, last.revision, submits[index].task.key) for index, last in stored))
    for (index, last), is_accepted in zip(stored, verdicts, strict=True):
        if is_accepted:
            answers[index] = Submitted(key=last.key, was_bound=joins[index].revision > 1)


def _join(
    submits: Mapping[int, Debounced], now_ms: int, may_continue: bool
) -> Generator[Command, Any, dict[int, Joined]]:
    """Return each submit's join. A submit keeps its earlier one unless that would put it before a preceding submit."""
    joins: dict[int, Joined] = {}
    rows: dict[int, tuple[int, int, int]] = {}
    newest: dict[int, Joined | None] = {}  # by order, the join of its last submit so far, or None if that joins now
    for index, (task, _, _, earlier) in submits.items():
        order = order_of(task)
        preceding = newest.get(order, Joined(0))
        if may_continue and earlier is not None and preceding is not None and preceding < earlier:
            joins[index] = newest[order] = earlier
        else:
            rows[index], newest[order] = (order, task.key, due_ms(0, task.max_delay_s)), None
    if rows:
        answers = yield Command(join(rows.values(), now_ms))
        joins |= {index: Joined(*fields) for index, fields in zip(rows, answers, strict=True)}
    return dict(sorted(joins.items()))


def _revision(submit: Debounced, joined: Joined, now_ms: int) -> tuple[int, Delayed]:
    task, envelope = submit.task, decode_envelope(submit.envelope)
    # No record is older than its burst. A purge that spares the first submit thus spares the task.
    envelope = replace(
        envelope, submitted_ms=max(now_ms, joined.opened_ms), options={**envelope.options, REVISION: joined.revision}
    )
    at_ms = due_ms(now_ms, task.delay_s)
    queue = DUE if task.delay_s and task.when_due == WhenDue.RUN else task.priority
    value = encode_envelope(envelope, headroom_bytes=REVISION_BYTES_MAX)
    return joined.key, Delayed(min(at_ms, joined.deadline_ms or at_ms), queue, value)


def _failed(submit: Debounced, why: str) -> Submitted:
    return Submitted(key=submit.task.key, error=f"the debounced submit was not accepted: {why}", code="unavailable")
