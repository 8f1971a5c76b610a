"""Builds a task's `TaskDescription` from its record, its dead-letter record or a run in the history."""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.node.retries.retry_record import last_error
from quorate.cluster.values.formats.dead_record import DeadRecord
from quorate.cluster.values.formats.envelope import GUARANTEE, Envelope, alias_of, tenant_id_of
from quorate.cluster.values.task import TaskDescription
from quorate.cluster.values.views import RunView


def describe(envelope: Envelope, priority: str) -> TaskDescription:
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
    )


def describe_dead(envelope: Envelope, dead: DeadRecord) -> TaskDescription:
    """Describe a dead task. `envelope` is the decoded `dead.value`, which does not know the last attempt."""
    attempts = dead.attempts[-1].attempt if dead.attempts else max(0, envelope.after)
    return replace(describe(envelope, dead.priority), failed_attempts=attempts, error=dead.reason.partition("\n")[0])


def describe_finished(run: RunView) -> TaskDescription | None:
    """Describe a task by its last run. Return None for a cancellation that was recorded without the task's record."""
    if not run.handler:
        return None
    return TaskDescription(handler=run.handler, tenant=run.tenant, kind=run.kind, submitted_ms=run.submitted_ms)
