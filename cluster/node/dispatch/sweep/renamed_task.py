"""Builds the replacement record for a waiting task whose handler an operator has renamed.

The task gets the new handler's guarantee, unless an attempt may have started under the old name. Then the record asks
for the old guarantee, as a submit can, because an effect that must happen once may already exist. If the new handler
cannot give that guarantee, the task is dead-lettered without a run.

The old guarantee is read from the record: from `PRIOR_GUARANTEE`, which retries carry, or else from what the submit
asked for. If neither is there, a retry counts as exactly-once, because at-most-once tasks have no retries. A first
attempt with an unknown outcome counts as at-most-once.
"""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.limits.renames import Rename
from quorate.cluster.node.retries.retry_record import PRIOR_GUARANTEE, encode_copy
from quorate.cluster.values.formats.envelope import GUARANTEE, ORIGINAL_GUARANTEE, REJECTED_BY, Envelope
from quorate.executor import Guarantee


def renamed(envelope: Envelope, rename: Rename, rules: OperatorRules, lane: str, *, may_have_run: bool) -> bytes:
    """Return the envelope for the new handler, whose lane is `lane`."""
    options, guarantee = dict(envelope.options), _earlier_guarantee(envelope, may_have_run=may_have_run)
    options.pop(REJECTED_BY, None)
    if guarantee != Guarantee.AT_LEAST_ONCE:
        # Keep the submit's own request. If an operator later retries the dead task, only that applies.
        options.setdefault(ORIGINAL_GUARANTEE, options.get(GUARANTEE, ""))
        options[GUARANTEE] = guarantee
    submitted_ms = envelope.submitted_ms
    if rules.is_purged(rename.new, lane, submitted_ms):  # a purge from before the rename does not apply
        submitted_ms = max(submitted_ms, rename.at_ms)
    record = replace(envelope, handler=rename.new, submitted_ms=submitted_ms, options=options)
    return encode_copy(record)


def _earlier_guarantee(envelope: Envelope, *, may_have_run: bool) -> str:
    if not may_have_run:
        return Guarantee.AT_LEAST_ONCE.value
    recorded = envelope.options.get(PRIOR_GUARANTEE, envelope.options.get(GUARANTEE))
    if recorded in tuple(Guarantee):
        return str(recorded)
    return Guarantee.EXACTLY_ONCE.value if envelope.after else Guarantee.AT_MOST_ONCE.value  # `after` is set in a retry
