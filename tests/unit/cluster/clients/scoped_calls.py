"""Prints the idempotency keys of sample calls as JSON. It runs with today's code and with that of release 0.4."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from pydantic import BaseModel, ConfigDict, Field, RootModel

from quorate import new_task

NAMES = ["ann", "bob", "cy", "di", "ed", "flo"]
PARIS, TOKYO = (datetime(2027, 1, 1, tzinfo=ZoneInfo(zone)) for zone in ("Europe/Paris", "Asia/Tokyo"))
Color = Enum("Color", {name: name for name in NAMES})


@dataclass
class Box:
    content: Any


@dataclass
class Mail:
    to: set[str]
    groups: dict[str, list[frozenset[frozenset[str]]]]


@dataclass(frozen=True)
class Trip:
    start: datetime
    end: datetime


@dataclass(frozen=True)
class Point:
    y: int
    x: int


class User(BaseModel, frozen=True):
    """A field that keeps its default gives the model a repair."""

    name: str
    age: int = 0
    roles: frozenset[str] = frozenset()


@dataclass
class Team:
    members: frozenset[User]


class Account(BaseModel):
    tags: set[str] = set()
    users: dict[str, User] = {}
    seen: dict[str, datetime] = {}


class Booking(BaseModel):
    trips: list[Trip]
    by: User


class Open(BaseModel, extra="allow"):
    __pydantic_extra__: dict[str, User]


class Aliased(BaseModel):
    model_config = ConfigDict(extra="forbid")
    scores: dict[str, int] = Field(alias="Scores")
    at: datetime = Field(alias="At")

    def __init__(self, **fields: Any) -> None:
        super().__init__(**fields)


Users = RootModel[dict[str, User]]

# Calls whose keys were the same in every process in release 0.4.
STABLE: dict[str, Any] = {
    "plain": [1, 2.5, None, b"x", {"b": [Decimal("1.5")], "a": date(2027, 1, 1), 3: UUID(int=7)}],
    "keywords": {"b": 1, "a": 2},
    "zones in a list": [[TOKYO, PARIS, PARIS, datetime(2027, 1, 1, tzinfo=UTC)]],
    "zones in fields": [Trip(TOKYO, PARIS)],
    "zones in nested fields": [Booking(trips=[Trip(TOKYO, PARIS)], by=User(name="a")), {Trip(TOKYO, PARIS)}],
    "one zone in a dict": [{"b": PARIS, "a": PARIS}],
    "zones in a sorted dict": [{"a": TOKYO, "b": PARIS}],
    "positional models": [Point(number, 1) for number in range(12)],
    "sorted model keywords": {"a": Point(1, 2), "b": User(name="b")},
    "repairs in a list": [[User(name="a"), User(name="b", age=1), User(name="c")]],
    "repairs in a sorted dict": [Account(users={"a": User(name="a"), "b": User(name="b", age=1)})],
    "aliases": [Aliased(Scores={"a": 1}, At=PARIS)],
    "small sets": [Box(set()), Box({"ann"}), Box({3, 1, 2})],
    "sets of numbers": [Box({10, 17}), Box(set(range(0, 5000, 37))), Box({0.5, 2.25}), Box({Decimal(9), Decimal(2)})],
    "sets of UUIDs and tuples": [Box({UUID(int=10), UUID(int=17)}), Box({(1, 2), (3, 4), (5, 6)})],
    "set of models": [{Point(1, 2), Point(3, 4), Point(5, 6)}],
    "keys of a dict": [Box({"b": 1, "a": 2}.keys())],
}


def equal_calls(names: list[str]) -> dict[str, Any]:
    """Return calls that are equal for every order of `names`."""
    users = {name: User(name=name, age=1) if name < "c" else User(name=name) for name in names}
    moments = {name: PARIS if name < "c" else TOKYO for name in names}
    return {
        "set in a dataclass": [Mail(set(names), {})],
        "nested sets": [Mail(set(), {"a": [frozenset(frozenset({name, name * 2}) for name in names)]})],
        "set in a pydantic model": [Account(tags=set(names))],
        "mixed members": [Box({*names, None, 1, 2.5, b"x", (1, "a"), date(2027, 1, 1), PARIS, TOKYO})],
        "enums": [Box({Color[name] for name in names})],
        "colliding numbers": [Box({1024 * NAMES.index(name) for name in names})],
        "set of models": [set(users.values())],
        "set of models in a model": [Team(frozenset(users.values()))],
        "sets in a set of models": [Team(frozenset(User(name=name, roles=frozenset(names)) for name in names))],
        "model keywords": users,
        "datetime keywords": moments,
        "dict of datetimes": [moments],
        "dict of datetimes in a model": [Account(seen=moments)],
        "dict of models": [users],
        "dicts of models in a list": [[users, {"all": users}]],
        "dict of models in a model": [Account(users=users)],
        "dict of models in a root model": [Users(users)],
        "datetimes in a root model": [RootModel[dict[str, datetime]](moments)],
        "extra fields": [Open(**users)],
        "aliases": [Aliased(Scores=dict.fromkeys(names, 1), At=PARIS)],
    }


def keys_of(calls: dict[str, Any]) -> dict[str, str]:
    return {name: new_task("part", arguments, unique_scope="s").unique for name, arguments in calls.items()}


if __name__ == "__main__":
    orders = (NAMES, NAMES[::-1], NAMES[3:] + NAMES[:3])
    print(json.dumps({"stable": keys_of(STABLE), "equal": [keys_of(equal_calls(names)) for names in orders]}))
