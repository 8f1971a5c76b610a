"""Parses, encodes and validates an operator's changes, such as setting a limit or pausing a handler.

A `Change` applies a `Verb` to a `Subject`. For example, `set rate:charge 60` has the verb SET, a subject with the kind
RATE and the name "charge", and the value 60.

`parse_change` builds a change from an API request, and `command` encodes it for the Raft log. Every node then decodes
the command with `read_command`, validates it with `check`, and applies it to its table (`limits_table.py`).

Nodes compare a hash of all commands and their results, including error messages. A version that changes the rules or
the messages of `read_command` or `check` must therefore use a new opcode.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Any

from quorate.cluster.values.log.topics import LANES
from quorate.consensus import CommandRefused
from quorate.executor.internal_api import NAME_RULE, SIZE_MAX, is_limit_name

OPCODE = 71
LIMIT_OR_TENANT_OPCODE = 80  # for the changes of a named limit or a tenant
NAME_CHARACTERS_MAX = 200  # the same as in the executor
WHO_CHARACTERS_MAX = 200


class Verb(enum.StrEnum):
    """What a change does."""

    SET = "set"
    CLEAR = "clear"
    PAUSE = "pause"
    RESUME = "resume"
    PURGE = "purge"  # drop the tasks that were submitted up to now
    FORGET_PURGE = "forget-purge"  # remove a purge from the table, so that it drops no more tasks
    RENAME = "rename"
    UNRENAME = "unrename"


class Kind(enum.StrEnum):
    """The type of a subject. For subjects that can have a limit, the kind also determines what is limited."""

    HANDLER = "handler"  # concurrent tasks of a handler on each node
    LANE = "lane"  # the same for a lane
    SOURCE = "source"  # a set of handlers that are loaded together
    NODE = "node"  # pausing a node drains it
    TOTAL = "total"  # concurrent tasks of a handler on all nodes
    RATE = "rate"  # starts of a handler per minute on all nodes
    TENANT = "tenant"  # concurrent tasks of a handler for each tenant; when paused or purged, one tenant
    LIMIT = "limit"  # a limit that handlers declare, named NAME, or NAME/TENANT for its value for one tenant
    WORKERS = "workers"
    IO_THREADS = "io-threads"
    LOOP_TASKS = "loop-tasks"
    MAX_BACKLOG_S = "max-backlog-s"


UNNAMED = (Kind.WORKERS, Kind.IO_THREADS, Kind.LOOP_TASKS, Kind.MAX_BACKLOG_S)  # settings, whose subjects have no name
CLUSTER_WIDE = (Kind.TOTAL, Kind.RATE, Kind.TENANT)
REMOVING = (Verb.CLEAR, Verb.RESUME, Verb.FORGET_PURGE, Verb.UNRENAME)  # the verbs that remove an earlier change

_VALUE_MAX = {
    **dict.fromkeys((Kind.HANDLER, Kind.LANE, Kind.TOTAL, Kind.TENANT), 10_000),
    Kind.RATE: 60_000_000,
    Kind.WORKERS: 256,
    Kind.IO_THREADS: 1024,
    Kind.LOOP_TASKS: 1024,
    Kind.MAX_BACKLOG_S: 366 * 86_400,
}
_UNITS = {Kind.RATE: " starts per minute", Kind.TOTAL: " concurrent tasks", Kind.TENANT: " concurrent tasks"}
_KINDS_BY_VERB: dict[Verb, tuple[Kind, ...]] = {
    **dict.fromkeys((Verb.SET, Verb.CLEAR), tuple(_VALUE_MAX)),
    **dict.fromkeys((Verb.PAUSE, Verb.RESUME), (Kind.HANDLER, Kind.LANE, Kind.SOURCE, Kind.NODE)),
    **dict.fromkeys((Verb.PURGE, Verb.FORGET_PURGE), (Kind.HANDLER, Kind.LANE)),
    **dict.fromkeys((Verb.RENAME, Verb.UNRENAME), (Kind.HANDLER,)),
}
_LIMIT_OR_TENANT_BY_VERB: dict[Verb, Kind] = {
    **dict.fromkeys((Verb.SET, Verb.CLEAR), Kind.LIMIT),
    **dict.fromkeys((Verb.PAUSE, Verb.RESUME, Verb.PURGE, Verb.FORGET_PURGE), Kind.TENANT),
}
_PUBLIC_VERBS = (Verb.SET, Verb.CLEAR, Verb.PAUSE, Verb.RESUME, Verb.PURGE)
_PURGE_PREFIX = "purge:"  # users forget a purge with `clear purge:handler:NAME`


@dataclass(frozen=True, slots=True)
class Subject:
    """What a change applies to. `str` returns the form that users write, such as `rate:charge` or `workers`."""

    kind: Kind
    name: str = ""

    def __str__(self) -> str:
        return str(self.kind) if self.kind in UNNAMED else f"{self.kind}:{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """One change by the operator `who`. Only SET has a `value`, and only RENAME and UNRENAME have a `new_name`.

    `number` and `at_ms` are 0 until the change is applied. They then hold its sequence number, and its time by the wall
    clock of the node that proposed it.
    """

    verb: Verb
    subject: Subject
    who: str
    value: int | None = None
    new_name: str = ""
    number: int = 0
    at_ms: int = 0

    @property
    def is_for_limit_or_tenant(self) -> bool:
        return _LIMIT_OR_TENANT_BY_VERB.get(self.verb) is self.subject.kind

    def words(self) -> tuple[str, str]:
        """Return the verb and the subject as views and logs show them."""
        if self.verb is Verb.FORGET_PURGE:
            return str(Verb.CLEAR), f"{_PURGE_PREFIX}{self.subject}"
        if self.verb in (Verb.RENAME, Verb.UNRENAME):
            return str(self.verb), f"{self.subject} => {self.new_name}"
        return str(self.verb), str(self.subject)


def parse_change(verb: str, subject: str, value: int | None, who: str) -> Change:
    """Parse a change from the verb and subject strings of the API. Raises `CommandRefused`."""
    if verb not in _PUBLIC_VERBS:
        raise CommandRefused(f"unknown limit action {verb[:20]!r}: use one of {', '.join(_PUBLIC_VERBS)}")
    action = Verb(verb)
    if action is Verb.CLEAR and subject.startswith(_PURGE_PREFIX):
        action, subject = Verb.FORGET_PURGE, subject.removeprefix(_PURGE_PREFIX)
    kind, colon, name = subject.partition(":")
    kinds = (*_KINDS_BY_VERB[action], _LIMIT_OR_TENANT_BY_VERB[action])
    if kind not in kinds or (kind in UNNAMED and colon):
        raise _unknown_subject((*kinds, Kind.LIMIT) if action in (Verb.PAUSE, Verb.RESUME) else kinds, subject)
    return Change(verb=action, subject=Subject(Kind(kind), name), value=value, who=who)


def command(change: Change) -> list[Any]:
    """Encode a change for the Raft log."""
    subject, who = change.subject, change.who[:WHO_CHARACTERS_MAX]
    opcode = LIMIT_OR_TENANT_OPCODE if change.is_for_limit_or_tenant else OPCODE
    return [opcode, str(change.verb), str(subject.kind), subject.name, change.value, change.new_name, who]


def read_command(fields: list[Any]) -> Change:
    """Decode the result of `command`. Raises `CommandRefused`."""
    match fields:
        case [opcode, str(verb), str(kind), str(name), None | int() as value, str(new_name), str(who)] if (
            verb in tuple(Verb) and kind in tuple(Kind) and len(who) <= WHO_CHARACTERS_MAX
        ):
            # Only a rename has a new name, and a setting has no name at all.
            if (verb in (Verb.RENAME, Verb.UNRENAME) or not new_name) and not (kind in UNNAMED and name):
                subject = Subject(Kind(kind), name)
                change = Change(verb=Verb(verb), subject=subject, value=value, new_name=new_name, who=who)
                if change.is_for_limit_or_tenant if opcode == LIMIT_OR_TENANT_OPCODE else kind != Kind.LIMIT:
                    return change
    raise CommandRefused("malformed change of a limit")


def check(change: Change, *, is_in_force: bool, opcode: int = OPCODE) -> None:
    """Raise `CommandRefused` if the change is invalid.

    `is_in_force` says whether the table holds an earlier change that this one would replace or remove. If so, the table
    has already accepted the subject's name and `new_name`, so they are not checked again.
    """
    verb, kind, name = change.verb, change.subject.kind, change.subject.name
    if (verb is Verb.SET) != (change.value is not None):
        raise CommandRefused(
            "a limit is set to a whole number" if verb is Verb.SET else f"{change.words()[0]} takes no number"
        )
    if opcode == LIMIT_OR_TENANT_OPCODE:
        _check_limit_or_tenant(change)
        return
    if kind not in _KINDS_BY_VERB[verb]:
        raise _unknown_subject(_KINDS_BY_VERB[verb], str(change.subject))
    if change.value is not None and not 1 <= change.value <= _VALUE_MAX[kind]:
        raise CommandRefused(f"{change.subject} is {change.value}: use 1 to {_VALUE_MAX[kind]}{_UNITS.get(kind, '')}")
    if kind in UNNAMED or is_in_force:
        return
    if kind is Kind.LANE and name not in LANES:
        raise CommandRefused(f"no lane {name[:50]!r}: lanes are {', '.join(LANES)}")
    names = (name, change.new_name) if verb is Verb.RENAME else (name,)
    if not all(0 < len(one) <= NAME_CHARACTERS_MAX for one in names):
        owner = Kind.HANDLER if kind in CLUSTER_WIDE else kind
        raise CommandRefused(f"a {owner}'s name has 1 to {NAME_CHARACTERS_MAX} characters")


def _check_limit_or_tenant(change: Change) -> None:
    tenant, has_tenant = change.subject.name, True
    if change.subject.kind is Kind.LIMIT:
        name, slash, tenant = change.subject.name.partition("/")
        has_tenant = bool(slash)
        if not is_limit_name(name):
            raise CommandRefused(f"a limit's name has {NAME_RULE}")
    if has_tenant and not 0 < len(tenant) <= NAME_CHARACTERS_MAX:
        raise CommandRefused(f"a tenant's ID has 1 to {NAME_CHARACTERS_MAX} characters")
    if change.value is not None and not 1 <= change.value <= SIZE_MAX:
        raise CommandRefused(f"{change.subject} is {change.value}: use 1 to {SIZE_MAX}")


def _unknown_subject(kinds: tuple[Kind, ...], subject: str) -> CommandRefused:
    *forms, last = (str(Subject(kind, "NAME")) for kind in kinds)
    expected = f"{', '.join(forms)} or {last}" if forms else last
    return CommandRefused(f"nothing is named {subject[:50]!r}: use {expected}")
