"""A *manifest* has the declarations of all handlers of one worker. Workers with the same code have the same manifest.

Its stored form is a compressed msgpack array of `Handler.to_fields`, sorted by name.
"""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import fields
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.values.workers.handler_patterns import ByHandler, queues_in
from quorate.executor import Handler, HandlerError
from quorate.executor.internal_api import secret_positions

STORED_BYTES_MAX = 4 << 20
UNPACKED_BYTES_MAX = 64 << 20
DIGEST_BYTES = 16
_PARAMETERS, _HIDDEN = map([each.name for each in fields(Handler)].index, ("parameters", "hidden"))


class Manifest(NamedTuple):
    """`digest` identifies `data`, the stored form."""

    digest: bytes
    data: bytes
    handlers: Mapping[str, Handler]

    @property
    def queues(self) -> tuple[str, ...]:
        """The Celery queues for which it has a pattern."""
        return tuple(queues_in(self.handlers)) if isinstance(self.handlers, ByHandler) else ()

    @property
    def names_digest(self) -> bytes:
        """A value that is equal for manifests whose handlers have the same names."""
        return _digest("\n".join(sorted(self.handlers)).encode())


def encode_manifest(handlers: Iterable[Handler]) -> Manifest:
    """Raise `HandlerError` if the declarations are too large."""
    by_name = _by_name(handlers)
    packed = msgpack.packb([by_name[name].to_fields() for name in sorted(by_name)])
    data = zlib.compress(packed)
    if len(packed) > UNPACKED_BYTES_MAX or len(data) > STORED_BYTES_MAX:
        raise HandlerError(
            f"the declarations of {len(by_name):,} handlers take {len(data):,} bytes when compressed, and the limit is "
            f"{STORED_BYTES_MAX:,}: divide the handlers among several groups of workers"
        )
    return Manifest(_digest(data), data, by_name)


def decode_manifest(data: bytes) -> Manifest:
    """Raise `HandlerError` if the manifest or one of its declarations is invalid."""
    return Manifest(_digest(data), data, _by_name(map(Handler.from_fields, _rows(data))))


def _by_name(handlers: Iterable[Handler]) -> Mapping[str, Handler]:
    by_name = {handler.name: handler for handler in handlers}
    return ByHandler(by_name) if queues_in(by_name) else by_name  # a plain dictionary has faster lookups


def names_in(data: bytes) -> list[str]:
    """Return the names of the handlers in a valid manifest, much faster than `decode_manifest`."""
    return [name for name, *_ in _rows(data)]


def hidden_in(data: bytes) -> list[tuple[str, frozenset[str]]]:
    """Return the name and the hidden arguments of each handler that has any, as fast as `names_in`."""
    found = ((row[0], secret_positions(row[_PARAMETERS]).union(*row[_HIDDEN : _HIDDEN + 1])) for row in _rows(data))
    return [(name, hidden) for name, hidden in found if hidden]


def _rows(data: bytes) -> list[Any]:
    unzip = zlib.decompressobj()
    try:
        rows = msgpack.unpackb(unzip.decompress(data, UNPACKED_BYTES_MAX))
    except (zlib.error, ValueError, TypeError, msgpack.UnpackException):
        rows = None
    if len(data) > STORED_BYTES_MAX or not unzip.eof or not isinstance(rows, list):
        raise HandlerError("the worker's declarations are damaged or too large")
    return rows


def _digest(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=DIGEST_BYTES).digest()
