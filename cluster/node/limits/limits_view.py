"""The replicated limits as the API and the command line show them."""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster.engine.tables.drains import shown_drain
from quorate.cluster.engine.tables.limits import Change, LimitsState, Verb
from quorate.cluster.engine.tables.renames import ARROW, rename_in
from quorate.cluster.engine.tables.totals import shown_subject
from quorate.cluster.values.views import ChangeView, LimitsView


def limits_view(state: LimitsState) -> LimitsView:
    return LimitsView(
        numbers=_changes(state.numbers.values()),
        paused=_changes(change for change in state.paused.values() if rename_in(change) is None),
        purged=_changes(state.purged.values()),
        history=_changes(state.history),
    )


def _changes(changes: Iterable[Change]) -> tuple[ChangeView, ...]:
    return tuple(
        ChangeView(number=one.number, at_ms=one.at_ms, who=one.who, value=one.value, **_words(one)) for one in changes
    )


def _words(change: Change) -> dict[str, str]:
    if (rename := rename_in(change)) is None:
        return {"verb": change.verb.value, "subject": shown_drain(shown_subject(change.subject))}
    verb = "rename" if change.verb is Verb.PAUSE else "unrename"
    return {"verb": verb, "subject": f"handler:{rename.old}{ARROW}{rename.new}"}
