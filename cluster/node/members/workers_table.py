"""The replicated table of the workers' sessions, and of the handlers that workers have declared.

A worker has no replica, so its *host*, the node that it is connected to, proposes its commands. The worker numbers its
connections, and that number is the *epoch*. A command takes effect only in the worker's latest epoch, which fences a
previous host that has not noticed the move.

A *manifest* has all declarations of one worker (`values/workers/manifest.py`). It is stored once for all workers with
the same code, and is kept after they have left, so that the cluster goes on accepting tasks for its handlers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgpack

from quorate.consensus import CommandRefused, Context

OPCODE = 85
WORKERS_MAX = 10_000
NAME_CHARACTERS_MAX = 200
CHUNK_BYTES = 40_000  # a command has at most 50,000
JUST_DECLARED_MS = 60_000
REMEMBERED_MS = 30 * 86_400_000
# Beyond either of these, the manifests that have been unused for the longest time are dropped.
UNUSED_MAX = 256
UNUSED_BYTES_MAX = 32 << 20


class Registration(NamedTuple):
    """One worker.

    Attributes:
        session: Its latest session.
        epoch: The number of its latest connection.
        digest: The digest of its manifest.
        seal: The key with which hosts sign the tickets of its tasks. The worker never sees it.
    """

    session: int
    epoch: int
    digest: bytes
    seal: bytes


class StoredManifest(NamedTuple):
    """A manifest, of which `data` has the first chunks until it has `size` bytes.

    `names` is a digest of the handlers' names, and `used_ms` is when a worker last attached with it or left.
    """

    names: bytes
    size: int
    data: bytes
    used_ms: int

    @property
    def is_complete(self) -> bool:
        return len(self.data) == self.size


class WorkersTable:
    """Any thread may read `workers` and `manifests`, which are replaced as a whole.

    Attributes:
        workers: By the hash of its secret, each worker whose session is open or still has claims.
        manifests: By digest, the least recently used first.
        on_change: Called on the ledger's thread after a worker has attached. It must not block.
    """

    name = "workers"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self) -> None:
        self.is_unused = True
        self.workers: Mapping[bytes, Registration] = {}
        self.manifests: Mapping[bytes, StoredManifest] = {}
        self.on_change: Callable[[], None] = lambda: None
        self._epochs: dict[int, int] = {}  # by session

    def is_current(self, session: int, epoch: int) -> bool:
        """Return whether a worker has not attached again since this epoch of its session."""
        return self._epochs.get(session) == epoch

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [_, "as", int(session), int(epoch), list(own_command)]:
                if not self.is_current(session, epoch):
                    raise CommandRefused(f"the worker of session {session} has moved to another connection")
                return context.apply(own_command)
            case [_, "renew", list(rows)] if all(_is_pair(row) for row in rows):
                return [self.is_current(session, epoch) and context.sessions.renew(session) for session, epoch in rows]
            case [_, "attach", bytes(identity), int(epoch), str(name), bytes(digest), bytes(seal)]:
                return self._attach(identity, Registration(0, epoch, digest, seal), name, context)
            case [_, "declare", bytes(digest), bytes(names), int(size), int(offset), bytes(chunk)]:
                return self._declare(digest, StoredManifest(names, size, b"", context.time_ms), offset, chunk)
            case _:
                raise CommandRefused("malformed command about workers")

    def _declare(self, digest: bytes, empty: StoredManifest, offset: int, chunk: bytes) -> None:
        """Append a chunk, unless another host has already done so."""
        stored = self.manifests.get(digest, empty)
        if offset > len(stored.data) or offset + len(chunk) > stored.size:
            raise CommandRefused("a chunk of the manifest is missing")
        if offset == len(stored.data):
            self.is_unused = False
            self.manifests = {**self.manifests, digest: stored._replace(data=stored.data + chunk)}

    def _attach(self, identity: bytes, wanted: Registration, name: str, context: Context) -> int:
        """Begin a worker's next epoch and renew its session, or open one if it has none. Return the session."""
        before, manifest = self.workers.get(identity), self.manifests.get(wanted.digest)
        if manifest is None or not manifest.is_complete:
            raise CommandRefused("the worker's manifest is not stored")
        if before is not None and wanted.epoch <= before.epoch:
            raise CommandRefused("the worker has attached on a later connection")
        if not 0 < len(name) <= NAME_CHARACTERS_MAX:
            raise CommandRefused(f"a worker's name has 1 to {NAME_CHARACTERS_MAX} characters")
        listed = {number for number, _ in context.sessions.items()}
        workers = {each: worker for each, worker in self.workers.items() if worker.session in listed}
        if identity not in workers and len(workers) >= WORKERS_MAX:
            raise CommandRefused(f"the cluster has {WORKERS_MAX:,} workers already")
        is_resumed = before is not None and context.sessions.renew(before.session)
        session = before.session if before is not None and is_resumed else context.sessions.open_guest(name)
        workers[identity] = wanted._replace(session=session, seal=wanted.seal if before is None else before.seal)
        used = [*(worker.digest for worker in self.workers.values()), wanted.digest]
        self.manifests = _remembered(self.manifests, used, context.time_ms)
        self._replace_workers(workers)
        return session

    def _replace_workers(self, workers: Mapping[bytes, Registration]) -> None:
        self.workers = workers
        self._epochs = {worker.session: worker.epoch for worker in workers.values()}
        self.on_change()

    def freeze(self) -> Iterator[bytes]:
        workers = [[identity, *worker] for identity, worker in self.workers.items()]
        manifests = [[digest, *manifest] for digest, manifest in self.manifests.items()]
        return (bytes(msgpack.packb(piece)) for piece in (workers, *manifests))

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        workers, *manifests = map(msgpack.unpackb, pieces) if pieces else [[]]
        self.is_unused = not pieces
        self.manifests = {digest: StoredManifest(*fields) for digest, *fields in manifests}
        self._replace_workers({identity: Registration(*fields) for identity, *fields in workers})


def declare(digest: bytes, names: bytes, data: bytes) -> list[list[Any]]:
    """Return the commands that store a manifest. Apply them in order. They are safe to repeat."""
    offsets = range(0, len(data), CHUNK_BYTES)
    return [[OPCODE, "declare", digest, names, len(data), at, data[at : at + CHUNK_BYTES]] for at in offsets]


def attach(identity: bytes, epoch: int, name: str, digest: bytes, seal: bytes) -> list[Any]:
    """Return the command that makes its proposer a worker's host. `seal` is used only for an unknown worker."""
    return [OPCODE, "attach", identity, epoch, name, digest, seal]


def renew(sessions_and_epochs: Sequence[tuple[int, int]]) -> list[Any]:
    """Return the command that renews sessions. Its answer says for each whether it is open and in that epoch."""
    return [OPCODE, "renew", [list(row) for row in sessions_and_epochs]]


def acting_as(session: int, epoch: int) -> list[Any]:
    """Return the prefix of the commands that a host proposes for a worker, as `GuestLedger` takes it."""
    return [OPCODE, "as", session, epoch]


def _remembered(
    manifests: Mapping[bytes, StoredManifest], used: Sequence[bytes], now_ms: int
) -> dict[bytes, StoredManifest]:
    """Return the `used` manifests, after those of the others that are recent and have handlers of their own."""
    in_use = {digest: manifests[digest]._replace(used_ms=now_ms) for digest in used}
    names, bytes_left = {each.names for each in in_use.values()}, UNUSED_BYTES_MAX
    unused: list[tuple[bytes, StoredManifest]] = []
    for digest, each in reversed(list(manifests.items())):
        # A manifest that has just been declared belongs to a worker that is about to attach.
        is_wanted = each.names not in names or now_ms - each.used_ms < JUST_DECLARED_MS
        has_room = len(unused) < UNUSED_MAX and each.size <= bytes_left
        if digest not in in_use and is_wanted and has_room and now_ms - each.used_ms < REMEMBERED_MS:
            unused.append((digest, each))
            bytes_left -= each.size
            if each.is_complete:
                names.add(each.names)
    return dict(reversed(unused)) | in_use


def _is_pair(row: Any) -> bool:
    return isinstance(row, list) and list(map(type, row)) == [int, int]
