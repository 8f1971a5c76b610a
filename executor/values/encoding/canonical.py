"""Rewrites encoded arguments so that the order of keywords and of the keys of dicts leaves no trace.

That order appears in the msgpack data and in each part of the prefix: the zone names, the list of typed arguments and
the repairs. Arguments that are already in order are returned as they are. The fields of a model keep the order of their
class, and sets are ordered during encoding, by `set_order.py`.

The result is only hashed, never run. Idempotency keys are derived from it, so it must never change.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import chain, repeat
from typing import Any

import msgpack

from quorate.executor.values.encoding.payload import EXT_DATETIME
from quorate.executor.values.encoding.set_order import ordered_members
from quorate.executor.values.encoding.time_zones import decode_zones, encode_zones, join_zones, split_zones
from quorate.executor.values.typed_values.flattening import flatten, is_model_class
from quorate.executor.values.typed_values.repairs import (
    Repair,
    field_values,
    item_repairs,
    items_of,
    plain_field,
    repair_of_items,
)


@dataclass(frozen=True, slots=True)
class _Datetime:
    """A datetime that stays encoded, so that the result does not depend on this machine's time zone database."""

    text: bytes
    zone: str


def canonical_arguments(arguments: bytes, args: Sequence[object], kwargs: Mapping[str, object]) -> bytes:
    """Return the canonical form of encoded arguments.

    `args` and `kwargs` are the original values, which tell models from dicts. They may be empty if there is no model.
    """
    call, typed, encoded_repairs = _unpack(arguments)
    order = sorted(typed, key=lambda one: (isinstance(one, int), one))  # the encoder lists the keywords first
    repairs = _unpack(encoded_repairs)[0] if encoded_repairs else {}
    plain = dict([*enumerate(call[0]), *call[1].items()])
    sent = dict[int | str, object]([*enumerate(args), *kwargs.items()])
    repairs = {one: _ordered_repair(repairs[one], plain[one], sent.get(one)) for one in order if one in repairs}
    return _pack(_ordered(call, [args, kwargs]), order, _pack(repairs, [], b"") if repairs else b"")


def sort_key(name: int | str) -> tuple[bool, int | str]:
    """Order the keys of a map: integers, and then text."""
    return isinstance(name, str), name


def _unpack(payload: bytes) -> tuple[Any, Iterable[int | str], bytes]:
    """Return the value, the typed arguments and the encoded repairs."""
    data, prefix = split_zones(payload)
    zones: Iterator[str]
    zones, typed, repairs = decode_zones(prefix) if prefix else (iter(()), frozenset(), b"")

    def extension(code: int, content: bytes) -> object:
        return _Datetime(content, next(zones, "")) if code == EXT_DATETIME else msgpack.ExtType(code, content)

    return msgpack.unpackb(data, strict_map_key=False, ext_hook=extension), typed, repairs


def _pack(value: object, typed: list[int | str], repairs: bytes) -> bytes:
    zones: list[str] = []

    def extension(moment: _Datetime) -> object:
        zones.append(moment.zone)
        return msgpack.ExtType(EXT_DATETIME, moment.text)

    data = msgpack.packb(value, default=extension)
    return join_zones(data, encode_zones(zones, typed, repairs))


def _ordered_parts(plain: Any, sent: Any) -> dict[Any, Any]:
    """Return the keys or positions of a plain collection in canonical order, each with its original value or `None`."""
    while getattr(type(sent), "__pydantic_root_model__", False):
        sent = sent.root
    if type(plain) is dict and is_model_class(type(sent)):
        fields, extra = field_values(sent), getattr(sent, "__pydantic_extra__", None) or {}
        for name, field in getattr(type(sent), "__pydantic_fields__", {}).items():
            fields.setdefault(field.serialization_alias or name, fields.get(name))
        return {name: fields.get(name) for name in sorted(plain, key=lambda name: str(name) if name in extra else "")}
    items = [one for one, _ in ordered_members(sent, flatten)] if isinstance(sent, Set) else items_of(sent)
    keys = plain if type(plain) is dict else range(len(plain))
    parts = dict(zip(keys, chain(items, repeat(None)), strict=False))
    return {key: parts[key] for key in sorted(parts, key=sort_key)} if type(plain) is dict else parts


def _ordered(plain: Any, sent: Any) -> Any:
    if type(plain) is not dict and type(plain) is not list:
        return plain
    parts = {key: _ordered(plain[key], one) for key, one in _ordered_parts(plain, sent).items()}
    return parts if type(plain) is dict else list(parts.values())


def _ordered_repair(repair: Repair, plain: Any, sent: Any) -> Repair:
    """Return the repair that the value would have if its dicts were sorted."""
    result = repair.copy()
    if "model" in repair:
        result["model"] = _ordered_repair(repair["model"], plain, sent)
    if "inside" in repair and is_model_class(type(sent)):
        fields = field_values(sent)
        result["inside"] = {
            name: _ordered_repair(inner, plain_field(sent, plain, name), fields.get(name))
            for name, inner in repair["inside"].items()
        }
    if "by_alias" in repair:
        result["by_alias"] = _ordered(repair["by_alias"], sent)
    if "items" in repair and type(plain) in (dict, list) and len(plain) == len(items_of(sent)):
        inner = dict(item_repairs(repair))
        if all(isinstance(position, int) for position in inner):  # otherwise they name members of a set, in order
            positions = {key: index for index, key in enumerate(plain if type(plain) is dict else range(len(plain)))}
            result |= repair_of_items(
                (rank, _ordered_repair(inner.get(positions[key], {}), plain[key], one))
                for rank, (key, one) in enumerate(_ordered_parts(plain, sent).items())
            )
    return result
