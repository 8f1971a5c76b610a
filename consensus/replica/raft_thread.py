"""The thread that owns a replica: its log, ledger, calls in flight and session.

A *replica* is one Raft node with its copy of the ledger. The node's session must be open before its calls can take
effect.

The Raft algorithm comes from the pysyncobj library, whose node object is `replica.raft.library`. A *tick* is one
iteration of its event loop, and `_step` runs one.

Callers put calls into a queue, and the thread passes them to the replica before each tick. Each call ends by its
deadline. If the thread dies from an error, `on_failure` is called, all calls end, and later calls are refused. Error
messages refer to all of this as the node's *key service*.
"""

from __future__ import annotations

import contextlib
import logging
import queue
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from quorate.consensus.config import LedgerConfig
from quorate.consensus.errors import Refused
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.group_views import presumed_founders
from quorate.consensus.replica.group_commit import CALLS_MAX, Call
from quorate.consensus.replica.replica import Replica
from quorate.consensus.replica.wakeups import WakeupChains
from quorate.consensus.storage.directory import open_storage
from quorate.consensus.storage.disk import DirectoryDisk
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.transport.links import SocketLinks
from quorate.consensus.transport.tls_files import TlsFiles

LOG = logging.getLogger("quorate.consensus")
STEP_S = 0.12  # the longest wait in a tick; heartbeats and elections have their own timers
STOP_WITHIN_S = 10.0
HAND_OVER_S = 0.5  # how long a stopping leader waits for a successor
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
MESSAGE_BYTES_MAX = 128 << 10
QUEUED_BYTES_MAX = 8 << 20
TICK_BYTES = 256 << 10  # sent between two ticks of Raft, so that a burst does not delay heartbeats
OVERHEAD_BYTES = 2 << 10  # charged per message, so that both limits also bound the number of small messages


class MessageQueue:
    """The application's unsent messages, as `(peer, data)`. It is thread-safe, and drops new ones while it is full."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._messages: deque[tuple[str, bytes]] = deque()
        self._bytes = 0

    def __bool__(self) -> bool:
        return bool(self._messages)

    def put(self, peer: str, data: bytes) -> None:
        with self._lock:
            if self._bytes < QUEUED_BYTES_MAX:
                self._bytes += len(data) + OVERHEAD_BYTES
                self._messages.append((peer, data))

    def take(self) -> list[tuple[str, bytes]]:
        """Remove and return the oldest messages, as many as may be sent in one tick."""
        taken: list[tuple[str, bytes]] = []
        with self._lock:
            bytes_to_keep = max(0, self._bytes - TICK_BYTES)
            while self._bytes > bytes_to_keep:
                taken.append(self._messages.popleft())
                self._bytes -= len(taken[-1][1]) + OVERHEAD_BYTES
        return taken


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettings:
    """The checked arguments of `KeyService`, which describes them. `node` is its `listen`, and `peers` leaves that out."""

    node: str
    peers: Sequence[str]
    directory: Path
    cluster: str
    config: LedgerConfig
    sync: SyncMode = SyncMode.ALWAYS
    tls: TlsFiles | None = None
    joining: bool = False
    bind: str | None = None


class Observer(Protocol):
    """The callbacks of `KeyService`. They are looked up for each call, because its user may replace them at any time."""

    on_message: Callable[[str, bytes], None] | None
    on_change: Callable[[], None]
    on_group_change: Callable[[], None]


class RaftThread:
    """Runs a `Replica`. The constructor raises if the directory, the port or the certificates cannot be used.

    Any thread may read `ledger`, though separate reads may see different states. Other threads may read only simple
    values from `replica` and `links`.

    `wakeups` wakes the threads whose calls have ended. It does so one after another, so that they do not all compete
    with this thread for the GIL.
    """

    def __init__(
        self,
        settings: MemberSettings,
        ledger: LedgerMachine,
        wakeups: WakeupChains,
        observer: Observer,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        node, peers, cluster, sync = settings.node, settings.peers, settings.cluster, settings.sync
        self.ledger = ledger
        self.has_session = threading.Event()
        self.failure: BaseException | None = None
        self.node = node
        self._on_failure = on_failure
        self._wakeups = wakeups
        self._calls: queue.SimpleQueue[tuple[Call, str | None]] = queue.SimpleQueue()
        self._observer = observer
        self._reported_index = 0
        self._reported_group: tuple[object, ...] = ()
        self._messages = MessageQueue()
        self._woken = False  # whether `_wake` was called since the current step began
        self._batching: dict[int, bool] = {}  # for each thread inside `batched`, whether it has queued anything
        self._end_reason = ""  # why calls are refused; empty until the thread ends
        self._stopping = threading.Event()
        self._successor: str | None = None  # the target of a leadership transfer in progress
        storage = open_storage(
            DirectoryDisk(settings.directory),
            cluster=cluster,
            node=node,
            founders=presumed_founders(node, peers, joining=settings.joining),
            sync=sync,
            boot_id=BOOT_ID.read_text().strip() if BOOT_ID.exists() else "",
        )
        self._background = ThreadPoolExecutor(1, thread_name_prefix="snapshot")
        with contextlib.ExitStack() as unless_started:
            unless_started.callback(storage.journal._destroy)  # despite its name, this only flushes and closes it
            self.links = SocketLinks(node, cluster=cluster, tls=settings.tls, bind=settings.bind)
            unless_started.callback(self.links.close)
            environment = Environment(
                node=node,
                contacts=peers,
                links=self.links,
                config=settings.config,
                clock=time.monotonic,
                rng=random.Random(),
            )
            self.replica = Replica(
                environment, storage, wall=time.time, background=self._background, ledger=ledger, sync=sync
            )
            unless_started.pop_all()
        for repair in (*storage.journal.repairs, *storage.snapshots.damaged):
            LOG.warning("storage_repaired node=%s: %s", node, repair)
        self.replica.on_message = self._deliver
        self.replica.raft.before_wait = self._before_wait
        self._thread = threading.Thread(target=self._run, name="raft", daemon=True)
        self._thread.start()

    def call(self, call: Call, call_id: str | None = None) -> None:
        """Queue a call, or with `call_id` repeat one whose outcome is unknown. Any thread may call this.

        The call ends by its deadline. It is refused immediately if the thread is not running or the queue is full.
        """
        if self.failure is not None or self._stopping.is_set():
            call.fail(Refused(f"the key service of {self.node} is not running"))
        elif self._calls.qsize() >= CALLS_MAX:
            call.fail(Refused(f"{CALLS_MAX} calls are already queued for the ledger: slow down and try again"))
        else:
            self._calls.put((call, call_id))
            if self._end_reason:  # the thread may have drained the queue for the last time before this call was added
                self._refuse_queued_calls()
                return
            self._wake()

    def send(self, peer: str, data: bytes) -> None:
        """Queue an application message, or drop it if the queue is full. Any thread may call this."""
        self._messages.put(peer, data)
        self._wake()

    def set_status(self, status: bytes, *, immediately: bool) -> None:
        """Set the application's status in the pings. Any thread may call this."""
        self.replica.status = status
        if immediately:
            self.replica.ping_soon()
            self._wake()

    @contextlib.contextmanager
    def batched(self) -> Iterator[None]:
        """Wake the Raft thread only at the end of the block, for all that the calling thread queues inside it."""
        thread = threading.get_ident()
        self._batching[thread] = False
        try:
            yield
        finally:
            if self._batching.pop(thread, False):
                self._wake()

    def _wake(self) -> None:
        if (thread := threading.get_ident()) in self._batching:
            self._batching[thread] = True
        elif not self._woken:
            self._woken = True  # a duplicate wakeup is harmless, and a lost one costs at most STEP_S
            self.links.wake()

    def hand_over(self, successor: str, timeout_s: float) -> bool:
        """Transfer leadership from another thread. Return false if this node is still the leader after the timeout."""
        deadline, library = time.monotonic() + timeout_s, self.replica.raft.library
        self._successor = successor
        while (is_leader := library.is_leader()) and time.monotonic() < deadline and self._thread.is_alive():
            time.sleep(STEP_S)
        self._successor = None
        return not is_leader

    def stop(self) -> None:
        """Stop the thread and end all open calls. A leader first transfers its leadership. This is idempotent."""
        self._stopping.set()
        if self._thread.is_alive():
            self.links.wake()
            self._thread.join(STOP_WITHIN_S)

    def _run(self) -> None:
        """Run ticks until stopped. Then transfer leadership, end all calls and close the replica."""
        replica = self.replica
        self._wakeups.adopt()  # registers this thread as the one that drives the wakeups
        try:
            while not self._stopping.is_set():
                if (successor := self._successor) is not None and replica.raft.library.is_leader():
                    replica.raft.proposals.hand_over(successor)
                self._step(STEP_S)
            if replica.raft.library.is_leader() and len(replica.raft.library.members) > 1:
                until = time.monotonic() + HAND_OVER_S
                while replica.raft.library.is_leader() and time.monotonic() < until:
                    replica.raft.proposals.hand_over()  # repeated until a follower has every entry
                    self._step(STEP_S)
        except BaseException as error:
            self.failure = error
            self._on_failure(error)
        finally:
            self._end_calls()
            try:
                replica.close()
            except (OSError, ValueError) as error:  # probably the same error that ended the thread
                self.failure = self.failure or error
            self._background.shutdown(wait=True, cancel_futures=True)

    def _step(self, wait_s: float) -> None:
        """Pass on the queued calls and messages, run one tick, and update `has_session`."""
        self._woken = False
        while not self._calls.empty():
            call, call_id = self._calls.get_nowait()
            if call_id is not None:
                self.replica.repeat(call_id, call)
            else:
                self.replica.add(call)
        for peer, data in self._messages.take():
            self.links.send_message(peer, data)
        self.replica.step(0.0 if self._messages or not self._calls.empty() else wait_s)
        if (self.replica.session is not None) != self.has_session.is_set():
            if self.replica.session is not None:
                self.has_session.set()
            else:
                self.has_session.clear()

    def _before_wait(self, wait_s: float) -> float:
        """Report any changes, wake the callers whose calls have ended, and return how long to wait."""
        library = self.replica.raft.library
        if (applied := library.last_applied) != self._reported_index:
            self._reported_index = applied
            self._observer.on_change()
        group = library.leader(), library.connected(), library.members, self.ledger.members.voters, self.replica.session
        if group != self._reported_group:
            self._reported_group = group
            self._observer.on_group_change()
        return self._wakeups.before_wait(wait_s, time.monotonic())

    def _deliver(self, peer: str, data: bytes) -> None:
        if (on_message := self._observer.on_message) is not None:
            on_message(peer, data)

    def _refuse_queued_calls(self) -> None:
        with contextlib.suppress(queue.Empty):
            while True:
                call, _ = self._calls.get_nowait()
                call.fail(Refused(self._end_reason))

    def _end_calls(self) -> None:
        """End every call that is queued, held back or in flight, and wake its caller."""
        how = "stopped" if self.failure is None else f"stopped because of an error: {self.failure}"
        reason = f"the key service of {self.node} has {how}"
        self._end_reason = reason
        self._refuse_queued_calls()
        self.replica.end_calls(reason)
        self._wakeups.close()
