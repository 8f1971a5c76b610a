"""What the code that runs tasks needs of the ledger, the executor and the other nodes.

That code serves both the node itself and each worker that is connected to it (`workers/`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from quorate.consensus import KeyService
from quorate.consensus.guest_ledger import GuestLedger
from quorate.executor import Capacity, Handler, Lane, Limits, Task, TaskPlace
from quorate.executor.internal_api import RunningTask

SessionLedger = KeyService | GuestLedger  # the ledger under the session of this node, or of a worker


class AnyExecutor(Protocol):
    """The node's own `Executor`, which documents these methods, or the proxy of a worker's."""

    @property
    def handlers(self) -> Mapping[str, Handler]: ...

    @property
    def waiting_tasks(self) -> tuple[int, ...]: ...

    def capacity(self) -> Capacity: ...

    def offer(self, tasks: Sequence[Task]) -> None: ...

    def check(self, tasks: Sequence[Task]) -> None: ...

    def expect(self, waiting: Mapping[tuple[str, str], int]) -> None: ...

    def hold(self, lease: int, until_s: float) -> None: ...

    def tune(self, limits: Limits) -> None: ...

    def return_queued(self, *, handlers: Collection[str] = (), lanes: Collection[Lane] = ()) -> None: ...

    def return_or_interrupt(self, seqs: Collection[int], *, kill_after_s: float | None) -> None: ...

    def report_running(self, receive: Callable[[list[RunningTask]], None]) -> None: ...

    def longest(self, count: int) -> list[RunningTask]: ...

    def place(self, seq: int, handler: str, kind: str = "") -> TaskPlace: ...

    def use(self, handlers: Collection[str]) -> Mapping[str, tuple[int, int]]: ...


class Links(Protocol):
    """Carries the messages about loans."""

    def send(self, peer: str, data: bytes) -> None: ...

    def linked(self) -> Collection[str]: ...
