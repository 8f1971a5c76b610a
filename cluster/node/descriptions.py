"""Builds a task's `TaskDescription` from its record, its dead-letter record or the history, and describes its runs."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from quorate.cluster.node.retries.retry_record import cut, last_error
from quorate.cluster.values.argument_text import arguments_texts
from quorate.cluster.values.formats.dead_record import DeadRecord
from quorate.cluster.values.formats.envelope import (
    GUARANTEE,
    Envelope,
    alias_of,
    hidden_of,
    parent_of,
    retry_of,
    tags_of,
    tenant_id_of,
)
from quorate.cluster.values.formats.history_block import ERROR_BYTES_MAX, EndedRun, RunState
from quorate.cluster.values.task import TaskDescription
from quorate.cluster.values.views import RunView

_IN_HISTORY = ("handler", "tenant", "kind", "submitted_ms", "alias", "tags", "parent", "retry_of", "arguments_text")


def describe(envelope: Envelope, priority: str | None) -> TaskDescription:
    """Describe the task in a record. The priority is stored outside the envelope.

    Another program may have written the record, and a negative number in it must not fail a whole list.
    """
    return TaskDescription(
        handler=envelope.handler,
        tenant=tenant_id_of(envelope.options),
        kind=envelope.kind,
        priority=priority,
        guarantee=str(envelope.options.get(GUARANTEE, "")),
        cost=envelope.cost,
        submitted_ms=max(0, envelope.submitted_ms),
        expires_ms=max(0, envelope.expires_ms),
        failed_attempts=max(0, envelope.after),
        error=last_error(envelope),
        alias=alias_of(envelope.options),
        tags=tags_of(envelope.options),
        parent=parent_of(envelope.options),
        retry_of=retry_of(envelope.options),
        arguments_text=arguments_texts([envelope.arguments], hidden_of(envelope.options))[0],
    )


def describe_dead(envelope: Envelope, dead: DeadRecord) -> TaskDescription:
    """Describe a dead task. `envelope` is the decoded `dead.value`, which does not know the last attempt."""
    attempts = dead.attempts[-1].attempt if dead.attempts else max(0, envelope.after)
    return replace(describe(envelope, dead.priority), failed_attempts=attempts, error=dead.reason.partition("\n")[0])


def ended_run(
    key: int,
    envelope: Envelope,
    hidden: Collection[str],
    state: RunState,
    attempt: int,
    ended_ms: int,
    run_s: float = 0.0,
    error: str = "",
    again_ms: int = 0,
) -> EndedRun:
    """Describe a run for the history. `hidden` has the arguments that its handler hides now."""
    options = envelope.options
    [text] = arguments_texts([envelope.arguments], (*hidden, *hidden_of(options)))
    return EndedRun(
        key,
        envelope.handler,
        envelope.kind,
        state,
        attempt,
        envelope.submitted_ms,
        ended_ms,
        round(1000 * run_s),
        error and cut(error.partition("\n")[0], ERROR_BYTES_MAX),
        again_ms,
        tenant_id_of(options),
        text,
        alias_of(options),
        tags_of(options),
        parent_of(options),
        retry_of(options),
    )


def describe_run(run: EndedRun | RunView) -> TaskDescription:
    return TaskDescription(**{name: getattr(run, name) for name in _IN_HISTORY})


def describe_finished(runs: Iterable[RunView]) -> TaskDescription | None:
    """Describe a task by its runs. Return None if there is only a cancellation without the task's record."""
    return next((describe_run(run) for run in runs if run.handler), None)
