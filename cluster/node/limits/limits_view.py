"""Converts the replicated limits to the view that the API and the CLI show."""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster.node.limits.limit_commands import Change
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.values.views import ChangeView, LimitsView, NamedLimitView


def limits_view(state: LimitsState, named: tuple[NamedLimitView, ...] = ()) -> LimitsView:
    """Return the view. `numbers` are the numeric limits, and drained nodes are listed among the pauses."""
    paused = sorted([*state.paused.values(), *state.drains.values()], key=lambda change: change.number)
    return LimitsView(
        numbers=_changes(state.limits.values()),
        paused=_changes(paused),
        purged=_changes(state.purged.values()),
        history=_changes(state.history),
        named=named,
    )


def _changes(changes: Iterable[Change]) -> tuple[ChangeView, ...]:
    return tuple(
        ChangeView(number=one.number, at_ms=one.at_ms, who=one.who, verb=verb, subject=subject, value=one.value)
        for one in changes
        for verb, subject in [one.words()]
    )
