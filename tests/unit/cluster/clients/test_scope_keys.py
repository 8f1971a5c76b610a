"""Equal arguments give equal `unique_scope` keys in every process, and the keys that release 0.4 stored stay valid."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass, field
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from quorate import Refused, convert, new_task
from quorate.cluster.client.submitting.new_tasks import new_tasks
from quorate.executor import decode_value, encode_value
from quorate.executor.values.encoding.payload import decode_call
from quorate.executor.values.typed_values.repairs import attach_repairs
from tests.unit.cluster.clients import scoped_calls
from tests.unit.cluster.clients.scoped_calls import NAMES, PARIS, TOKYO, Box, Team, User, equal_calls, keys_of

DIGESTS_OF_0_4 = {  # printed by `scoped_calls.py` with the source of that release
    "plain": "e388900d6658af3697df8506972e05ec",
    "keywords": "eb7dbbb04da19b853d04937b4d2d538e",
    "zones in a list": "faf48f0b6df765f647c041367cb2e13f",
    "zones in fields": "255862947a161d7984cfa344ae6b7443",
    "zones in nested fields": "bf8c33354e6bbfade9179fe9cac916e7",
    "one zone in a dict": "7ae8a6ed6cfdf5fd5575f2a40f757dd0",
    "zones in a sorted dict": "5ad1a36bff82c168917ae1d8ca39d3d2",
    "positional models": "f5746d210fc050f3e148f60e78010769",
    "sorted model keywords": "8e9b6f60fa736aac5ceef334dc5bd476",
    "repairs in a list": "8f12cd0dd59b10501380b45d61cc054b",
    "repairs in a sorted dict": "fe6f6c64ef0c748a07030d6b5133bcff",
    "aliases": "51fe2d4da0227e663e99adbfe27144a8",
    "small sets": "8f27c8351bccf557079999310be03ee3",
    "sets of numbers": "1a82204186618348923fa3a383a8183c",
    "sets of UUIDs and tuples": "3b340e5c1684e3ed04693249e946135b",
    "set of models": "4f24f858412c8e088abc0b97094c35fb",
    "keys of a dict": "c67c9be1d8261599dba52ef5dd244c87",
}


@pytest.fixture(scope="module")
def printed() -> list[dict[str, Any]]:
    """Return the keys from processes that hash text differently."""
    command = [sys.executable, scoped_calls.__file__]
    return [json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONHASHSEED": seed})) for seed in "123"]


@pytest.mark.parametrize("call", scoped_calls.STABLE)
def test_a_key_that_was_stable_in_0_4_is_unchanged(printed: list[dict[str, Any]], call: str) -> None:
    assert {process["stable"][call] for process in printed} == {f"scope:{DIGESTS_OF_0_4[call]}:1"}


@pytest.mark.parametrize("call", equal_calls(NAMES))
def test_equal_arguments_give_one_key_in_every_process(printed: list[dict[str, Any]], call: str) -> None:
    assert len({keys[call] for process in printed for keys in process["equal"]}) == 1


def test_a_bulk_submit_derives_the_same_keys_as_single_submits() -> None:
    calls = scoped_calls.STABLE | {f"equal {name}": call for name, call in equal_calls(NAMES).items()}
    tasks = new_tasks("part", iter(calls.values()), unique_scope="s")
    assert [task.unique for task in tasks] == list(keys_of(calls).values())


def test_arguments_that_a_handler_can_tell_apart_give_different_keys() -> None:
    unset, given = User(name="a"), User(name="a", age=0)
    paris, berlin = PARIS, PARIS.replace(tzinfo=ZoneInfo("Europe/Berlin"))
    values = [Box(["a", "b"]), Box(["b", "a"]), Box({"a", "c"}), Box({1}), Box({1.0}), {"content": ["a", "b"]}]
    values += [{"a": unset, "b": given}, {"b": unset, "a": given}, {"a": paris, "b": berlin}, {"b": paris, "a": berlin}]
    values += [{"a": PARIS, "b": TOKYO}]
    assert len(set(keys_of({str(number): [value] for number, value in enumerate(values)}).values())) == len(values)


def test_each_model_in_an_ordered_set_keeps_its_own_repair() -> None:
    users = frozenset(User(name=name, age=0) if name < "d" else User(name=name) for name in NAMES)
    [plain], _, repairs = decode_call(new_task("part", [users]).arguments)
    argument = convert(attach_repairs(plain, repairs[0]), frozenset[User])
    result = convert(decode_value(encode_value(users)), frozenset[User])
    in_model = convert(decode_value(encode_value(Team(users))), Team).members
    for arrived in (argument, result, in_model):
        assert {one.name: one.model_fields_set for one in arrived} == {one.name: one.model_fields_set for one in users}


@dataclass(eq=False)
class Linked:
    others: set[Linked] = field(default_factory=set)


def test_a_set_that_contains_itself_or_an_unsupported_value_is_refused() -> None:
    cycle = Linked()
    cycle.others.add(cycle)
    with pytest.raises(Refused, match="contains itself"):
        new_task("part", [cycle])
    with pytest.raises(Refused, match="object cannot be sent"):
        new_task("part", [Box({object(), object(), float("nan")})])
