"""Describes the arguments of a batch of unfinished tasks, several times as fast as one task at a time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from quorate.cluster.values.argument_text import arguments_texts
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats import delayed_record
from quorate.cluster.values.formats.envelope import decode_columns, envelope_or_none, hidden_of
from quorate.cluster.values.formats.log_record import decode_logged


def envelopes_in(values: Sequence[bytes]) -> list[bytes]:
    """Return the encoded envelopes in records of the task topic or a delay tier. Other records are omitted."""
    envelopes = []
    for value in values:
        try:
            is_delayed = value.startswith(delayed_record.MAGIC)
            envelopes.append(delayed_record.decode_delayed(value).value if is_delayed else decode_logged(value)[1])
        except RecordError:
            continue
    return envelopes


def described_arguments(envelopes: Sequence[bytes]) -> list[str]:
    """Return the descriptions of the tasks' arguments, in any order."""
    if (plain := decode_columns(envelopes)) is not None:
        return arguments_texts(plain.arguments)
    by_hidden = defaultdict[tuple[str, ...], list[bytes]](list)
    for envelope in filter(None, map(envelope_or_none, envelopes)):
        by_hidden[hidden_of(envelope.options)].append(envelope.arguments)
    return [text for hidden, arguments in by_hidden.items() for text in arguments_texts(arguments, hidden)]
