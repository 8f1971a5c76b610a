"""Recognizes the tasks of a failed batch. They have already waited for a batch to fill, and do not wait again."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from quorate.cluster.node.dispatch.index.subqueue import Subqueue
from quorate.cluster.node.retries.retry_record import failures_of, setbacks_of
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.executor.internal_api import REPEATED


def starts_with_failed_call(subqueues: Iterable[Subqueue]) -> bool:
    """Return whether the first waiting task of any of these is such a task. One that is not cached does not count."""
    return any(_is_from_failed_call(each.first_body()) for each in subqueues if each.waiting)


def _is_from_failed_call(body: bytes | None) -> bool:
    with suppress(RecordError):
        envelope = decode_envelope(body)
        return setbacks_of(envelope.options) > 0 or REPEATED in failures_of(envelope)
    return False
