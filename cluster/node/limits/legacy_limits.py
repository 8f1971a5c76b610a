"""Reads the operators' changes in ledgers of formats 1 and 2, and keeps their layout in snapshots.

A `Change` is a verb, such as "set" or "pause", applied to a `Subject`, which has a kind and a name. The old format has
one string for the subject, such as `handler:NAME`. The only kinds with a name are handlers, lanes and sources. Other
changes are disguised as changes to those:

    Change                          Old verb and subject
    set a cluster-wide limit        set    handler:NAME (all nodes)        (see `_SUFFIXES`)
    drain a node                    pause  source:NAME (drained node)
    rename a handler                pause  source:OLD => NEW
    forget a purge                  clear  purge:handler:NAME

Nodes compare a hash of the results of all commands in the Raft log. Old entries must replay to the same hash, so the
bounds here and the text of each refusal in `read_command` must never change.
"""

from __future__ import annotations

from typing import Any

from quorate.cluster.node.limits.limit_commands import Change, Kind, Subject, Verb
from quorate.consensus import CommandRefused

OPCODE = 65

_VERBS = ("set", "clear", "pause", "resume", "purge")
_LANES = ("cpu-short", "cpu-long", "io-short", "io-long")
_CHARACTERS_MAX = 200
_LIMIT_MAX = 10_000  # the highest limit on a handler or lane, including rate limits
# The settings, whose subject is a bare word, and the highest value of each.
_SETTINGS_MAX = {"workers": 256, "io-threads": 1024, "loop-tasks": 1024, "max-backlog-s": 366 * 86_400}
_SUFFIXES = {Kind.TOTAL: " (all nodes)", Kind.RATE: " (a minute, all nodes)", Kind.TENANT: " (each tenant)"}
_DRAINED, _ARROW, _PURGE = " (drained node)", " => ", "purge:"


def read_command(fields: list[Any]) -> Change | None:
    """Validate and decode an old command. None means that it is accepted but cannot change anything."""
    match fields:
        case [_, str(verb), str(subject), None | int() as value, str(who)] if verb in _VERBS:
            pass
        case _:
            raise CommandRefused("malformed change of a limit")
    if len(who) > _CHARACTERS_MAX:
        raise CommandRefused(f"the name of who changes a limit has more than {_CHARACTERS_MAX} characters")
    if (verb == "set") != (value is not None):
        raise CommandRefused("a limit is set to a whole number" if verb == "set" else f"{verb} takes no number")
    if verb == "clear" and subject.startswith(_PURGE):
        if not subject.removeprefix(_PURGE).startswith(("handler:", "lane:")):
            return None  # only handlers and lanes can be purged, so there is no such purge to forget
    else:
        _check_subject(verb, subject)
    greatest = _SETTINGS_MAX.get(subject, _LIMIT_MAX)
    if value is not None and not 1 <= value <= greatest:
        raise CommandRefused(f"{subject} is {value}: use 1 to {greatest}")
    return read_row([0, 0, who, verb, subject, value])  # the table fills in the number and the time


def row(change: Change) -> list[Any]:
    """Return the snapshot row of a change that came from an old command."""
    return [change.number, change.at_ms, change.who, *_encode(change), change.value]


def read_row(fields: list[Any]) -> Change:
    """Decode an old snapshot row, and recover the real verb and `Subject` of a disguised change."""
    number, at_ms, who, verb_text, subject, value = fields
    verb, new_name = Verb(verb_text), ""
    if subject.startswith(_PURGE):
        verb, subject = Verb.FORGET_PURGE, subject.removeprefix(_PURGE)
    kind, _, name = subject.partition(":")
    if kind == "handler" and verb in (Verb.SET, Verb.CLEAR):
        kind = next((one for one, suffix in _SUFFIXES.items() if name.endswith(suffix)), kind)
        name = name.removesuffix(_SUFFIXES.get(kind, ""))
    elif kind == "source" and _ARROW in name:
        verb = Verb.RENAME if verb is Verb.PAUSE else Verb.UNRENAME
        kind = Kind.HANDLER
        name, _, new_name = name.partition(_ARROW)
    elif kind == "source" and name.endswith(_DRAINED):
        kind, name = Kind.NODE, name.removesuffix(_DRAINED)
    typed = Subject(Kind(kind), name)
    return Change(number=number, at_ms=at_ms, who=who, verb=verb, subject=typed, value=value, new_name=new_name)


def _encode(change: Change) -> tuple[str, str]:
    """Return the verb and the subject string of a change, as the old versions write them."""
    kind, name = change.subject.kind, change.subject.name
    if change.verb in (Verb.RENAME, Verb.UNRENAME):
        return "pause" if change.verb is Verb.RENAME else "resume", f"source:{name}{_ARROW}{change.new_name}"
    if kind is Kind.NODE:
        return str(change.verb), f"source:{name}{_DRAINED}"
    if kind in _SUFFIXES:
        return str(change.verb), f"handler:{name}{_SUFFIXES[kind]}"
    return change.words()


def _check_subject(verb: str, subject: str) -> None:
    """Raise `CommandRefused` unless the old versions accept this subject for this verb."""
    kind, _, name = subject.partition(":")
    has_name = 0 < len(name) <= _CHARACTERS_MAX
    # Every verb accepts a handler or a lane. Set and clear also accept a setting, and pause and resume a source.
    if verb in ("set", "clear"):
        is_other_valid_subject = subject in _SETTINGS_MAX
        expected = f"handler:NAME, lane:NAME, {', '.join(_SETTINGS_MAX)}"
    elif verb == "purge":
        is_other_valid_subject = False
        expected = "handler:NAME or lane:NAME"
    else:
        is_other_valid_subject = kind == "source" and has_name
        expected = "handler:NAME, lane:NAME or source:NAME"
    if kind == "lane" and name not in _LANES:
        raise CommandRefused(f"no lane {name[:50]!r}: lanes are {', '.join(_LANES)}")
    if kind == "handler" and not has_name:
        raise CommandRefused(f"a handler's name has 1 to {_CHARACTERS_MAX} characters")
    if kind not in ("handler", "lane") and not is_other_valid_subject:
        raise CommandRefused(f"nothing is named {subject[:50]!r}: use {expected}")
