"""Attaches workers to this node, renews their leases, and ends the work for those that have left.

A worker attaches in four steps, which the thread of its connection takes:

1. Store its manifest in the ledger, unless a worker with the same code has done so.
2. Attach it in the ledger. That renews or opens its session, and fences its previous host.
3. Claim its runs that have no claim yet, and release the claims whose tasks never reached it (`flow/adoption.py`).
4. Pass it to the flow thread, which adopts its runs.

The thread `workers` runs while there are workers. One command renews the leases of all that have asked for it.
"""

from __future__ import annotations

import hashlib
import logging
import secrets
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.flow.adoption import missing_claims, open_tickets, plan_adoption
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.lifecycle.ledger_calls import CALL_KEYS_MAX
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.members import workers_table
from quorate.cluster.node.members.worker_catalog import WorkerCatalog
from quorate.cluster.node.workers.connected_worker import Attachment, ConnectedWorker, Host
from quorate.cluster.node.workers.connection import Connection
from quorate.cluster.node.workers.spreading import SPREAD_EVERY_S, surplus
from quorate.cluster.node.workers.worker_load import WorkerTotals
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.views import LostWorkerView
from quorate.cluster.values.workers.manifest import Manifest
from quorate.cluster.values.workers.protocol import BEATS_PER_LEASE, Beat, Held, Hello, Lease
from quorate.cluster.watched_thread import OnDemandThread
from quorate.consensus import ClaimState, ConsensusError
from quorate.consensus.guest_ledger import GuestLedger
from quorate.executor import Guarantee, Label

COMMAND_S = 5.0
LAST_MARKS_S = 1.0  # how long a stopping node waits to record the outcomes that it has, which the next host could too
LOST_WORKERS_MAX = 100
LOSS_REPORTED_MS = 3_600_000
LOST_ATTEMPTS_MAX = 10_000  # recorded for one worker
STOPPING = "the node is stopping"

Renewal = tuple[workers_table.Registration, Callable[[], None]]  # with the call that tells the worker

_log = logging.getLogger(__name__)


class HostedWorkers:
    """The workers of this node. Thread-safe.

    Attributes:
        connected: In the order in which they have attached. Replaced as a whole.
        totals: The runs of all workers so far.
    """

    def __init__(self, context: NodeContext, catalog: WorkerCatalog) -> None:
        self.connected: Sequence[ConnectedWorker] = ()
        self.totals = WorkerTotals()
        self.catalog = catalog
        self._context = context
        self._host: Host | None = None
        self._why_closed = "the node is starting"
        self._lock = threading.Lock()
        self._ended_histories: list[tuple[str, HistoryBuffer]] = []
        self._ended_counts: dict[str, Counter[str]] = {"counters": Counter(), "retried": Counter(), "died": Counter()}
        self._lost: deque[LostWorkerView] = deque(maxlen=LOST_WORKERS_MAX)
        self._cancellations = 0
        self._renew_at = self._spread_at = 0.0
        self._has_changed = threading.Event()
        self._thread = OnDemandThread("workers", self._run, context.failed)
        self.wake = self._has_changed.set

    def open(self, host: Host) -> None:
        """Accept workers from now on. The node's replica of the ledger must be current."""
        with self._lock:
            if self._why_closed != STOPPING:
                self._host, self._why_closed = host, ""

    def stop(self) -> None:
        """Send the workers to other nodes, without waiting for their tasks."""
        with self._lock:
            self._why_closed, workers = STOPPING, self.connected
        for worker in workers:
            worker.disconnect(STOPPING)
        deadline = time.monotonic() + LAST_MARKS_S
        for worker in workers:
            worker.flow.await_outcomes(deadline - time.monotonic())
        self._thread.stopping.set()
        self.wake()
        self._thread.stop()
        self._end(self.connected, STOPPING)

    def has_handler(self, handler: str) -> bool:
        """Return whether a worker that takes tasks has this handler."""
        return any(handler in worker.handlers and worker.is_taking for worker in self.connected)

    def rules_changed(self) -> None:
        self.wake()
        for worker in self.connected:
            worker.inbox.wake()

    def cancels_changed(self) -> None:
        """Wake the workers for a new cancellation, but not for the acknowledgments of each other."""
        if (number := self._context.cancels.state.number) != self._cancellations:
            self._cancellations = number
            for worker in self.connected:
                worker.inbox.wake()

    def permits_changed(self) -> None:
        for worker in self.connected:
            worker.flow.permits_changed()

    # Attaching.

    def require_open(self) -> Host:
        """Raise `Unavailable` unless a worker can attach now."""
        host = self._host
        if self._why_closed or host is None:
            raise Unavailable(self._why_closed)
        if host.contact.is_cut_off:
            raise Unavailable("the node cannot reach a quorum")
        return host

    def renew_attaching(self, hello: Hello, beat: Beat, to: Connection) -> None:
        """Renew the lease of a worker that is still sending its tickets. Its previous host is not fenced yet."""
        registration = self.catalog.table.workers.get(_identity(hello))
        if registration is not None and registration.session == hello.session:
            self._renew([(registration, partial(to.put, [Lease(beat.number)]))])

    def attach(self, hello: Hello, manifest: Manifest, held: Sequence[Held], to: Connection) -> ConnectedWorker:
        """Start to run tasks on a worker. Raises `Unavailable`, and `HandlerError` to reject the worker."""
        host = self.require_open()
        for handler in manifest.handlers.values():
            handler.promises(default=Guarantee(self._context.settings.guarantee))
        try:
            attachment = self._attach_in_ledger(hello, manifest, held)
        except ConsensusError as error:
            raise Unavailable(f"the worker could not be attached: {error}") from error
        self._context.others.refresh_workers()
        with self._lock:
            if self._why_closed:
                raise Unavailable(self._why_closed)
            worker = ConnectedWorker(host, attachment, to)
            self._apply_disabled([worker])
            worker.start()
            self.connected = [*self.connected, worker]
        self._thread.start()
        self._context.limits.has_changed.set()  # sends the node's status
        values = hello.name, attachment.ledger.session, len(manifest.handlers), len(attachment.runs)
        _log.info("worker_attached worker=%s session=%d handlers=%d tasks=%d", *values)
        return worker

    def _attach_in_ledger(self, hello: Hello, manifest: Manifest, held: Sequence[Held]) -> Attachment:
        ledger, table = self._context.ledger, self.catalog.table
        if (stored := table.manifests.get(manifest.digest)) is None or not stored.is_complete:
            for command in workers_table.declare(manifest.digest, manifest.names_digest, manifest.data):
                ledger.command(command, timeout_s=COMMAND_S)
        identity, asked_s = _identity(hello), time.monotonic()
        command = workers_table.attach(identity, hello.epoch, hello.name, manifest.digest, secrets.token_bytes(32))
        session = ledger.command(command, timeout_s=COMMAND_S)
        registration = table.workers.get(identity)
        if registration is None or (registration.session, registration.epoch) != (session, hello.epoch):
            raise Unavailable("the worker has attached on a later connection")
        guest = GuestLedger(ledger, session, workers_table.acting_as(session, hello.epoch))
        shown = open_tickets(held, registration.seal)
        to_claim = missing_claims(shown, ledger)
        for start in range(0, len(to_claim), CALL_KEYS_MAX):
            guest.claim(to_claim[start : start + CALL_KEYS_MAX], timeout_s=COMMAND_S)
        runs, to_release = plan_adoption(shown, session, ledger)
        for start in range(0, len(to_release), CALL_KEYS_MAX):
            guest.release(to_release[start : start + CALL_KEYS_MAX], timeout_s=COMMAND_S)
        return Attachment(hello, asked_s, registration, manifest, guest, runs)

    # The thread `workers`.

    def _run(self) -> None:
        while self.connected and not self._thread.stopping.is_set():
            self._has_changed.clear()
            self._has_changed.wait(self._turn(time.monotonic()))

    def _turn(self, now: float) -> float:
        """Update the workers and renew their leases. Return the seconds until the next renewal."""
        self._end_finished()
        self._apply_disabled(self.connected)
        for worker in self.connected:
            worker.follow_cluster()
        if now >= self._renew_at:
            self._renew_at = now + self._context.timings.lease_s / BEATS_PER_LEASE
            beats = ((worker, beat) for worker in self.connected if (beat := worker.take_beat()) is not None)
            self._renew([(worker.registration, partial(worker.renewed, *beat)) for worker, beat in beats])
        if now >= self._spread_at and self._spread():
            self._spread_at = now + SPREAD_EVERY_S
        return self._renew_at - now

    def _spread(self) -> bool:
        """Ask the least busy workers to move to nodes that have fewer. Return whether any was asked."""
        taking = [worker for worker in self.connected if worker.is_taking]
        moves = surplus(Counter(worker.manifest.digest.hex() for worker in taking), self._context.others.connected)
        has_asked = False
        for manifest, (api, count) in moves.items():
            movable = (each for each in taking if each.may_move and each.manifest.digest.hex() == manifest)
            for worker in sorted(movable, key=lambda each: each.flow.load())[:count]:
                worker.ask_to_move(api)
                has_asked = True
        return has_asked

    def _apply_disabled(self, workers: Sequence[ConnectedWorker]) -> None:
        disabled = self._context.limits.table.state.paused_names(Kind.SOURCE)
        for worker in workers:
            worker.flow.is_drained = bool(disabled) and self.catalog.source_name(worker.manifest) in disabled

    def _renew(self, renewals: Sequence[Renewal]) -> None:
        if renewals:
            command = workers_table.renew([registration[:2] for registration, _ in renewals])
            answer = self._context.ledger.command_future(command, timeout_s=COMMAND_S)
            answer.add_done_callback(partial(_renewed, renewals))

    def _end_finished(self) -> None:
        workers = self.connected  # read first, so that the ledger knows each of their sessions
        table = self.catalog.table
        sessions = {each.number for each in self._context.ledger.sessions() if each.open}
        self._end([worker for worker in workers if worker.is_broken], "an internal error has occurred")
        self._end(
            [worker for worker in workers if worker.registration.session not in sessions],
            "its session has ended",
            may_be_running=False,
        )
        self._end([worker for worker in workers if not table.is_current(*worker.registration[:2])], "it has moved")

    def _end(self, workers: Sequence[ConnectedWorker], why: str, *, may_be_running: bool = True) -> None:
        for worker in (each for each in workers if each in self.connected):
            is_lost = not (may_be_running or worker.has_said_goodbye or self._has_moved(worker))
            attempts = self._claimed_attempts(worker) if is_lost else []  # `stop` takes the records back
            worker.stop(why, may_be_running=may_be_running)
            if is_lost:
                self._record_loss(worker, attempts)
            with self._lock:
                self.connected = [each for each in self.connected if each is not worker]
                self._ended_histories.append((worker.name, worker.history))
                for name, counts in self._ended_counts.items():
                    counts.update(_COUNTS[name](worker))
            _log.info("worker_detached worker=%s session=%d why=%s", worker.name, worker.registration.session, why)

    def _has_moved(self, worker: ConnectedWorker) -> bool:
        """Return whether the session went on with a later connection, whose host knows how it ended."""
        session, epoch = worker.registration[:2]
        return any(each.session == session and each.epoch > epoch for each in self.catalog.table.workers.values())

    def _claimed_attempts(self, worker: ConnectedWorker) -> list[tuple[int, Envelope, int]]:
        """Return the key, envelope and attempt number of each task that the worker's session still holds."""
        tasks, session = worker.flow.tasks, worker.registration.session
        return [
            (claim.key, envelope, claim.attempt)
            for claim in self._context.ledger.claims(tasks.keys(LOST_ATTEMPTS_MAX))
            if claim is not None and claim.session == session and claim.state is ClaimState.HELD
            if (envelope := tasks.envelope(claim.key)) is not None
        ]

    def _record_loss(self, worker: ConnectedWorker, attempts: Sequence[tuple[int, Envelope, int]]) -> None:
        """Remember a lost worker, and add its attempts to the history. The ledger soon forgets its session."""
        for attempt in attempts:
            worker.history.record_lost(*attempt)
        session, now_ms = worker.registration.session, wall_clock_ms()
        with self._lock:
            self._lost.append(LostWorkerView(name=worker.name, session=session, lost_ms=now_ms, tasks=len(attempts)))

    # What the node adds to its own figures.

    def lost(self) -> tuple[LostWorkerView, ...]:
        """Return the workers that were lost recently, oldest first."""
        with self._lock:
            return tuple(each for each in self._lost if wall_clock_ms() - each.lost_ms < LOSS_REPORTED_MS)

    def counts(self, name: str) -> Counter[str]:
        """Return the sum of the `counters`, the `retried` or the `died` of all workers so far."""
        with self._lock:
            total = self._ended_counts[name].copy()
            for worker in self.connected:
                total.update(_COUNTS[name](worker))
        return total

    def labels(self) -> list[Label]:
        return [label for worker in self.connected for label in worker.load.labels.values()]

    def take_histories(self) -> list[tuple[str, HistoryBuffer]]:
        """Return each worker's name and finished runs. Those of a worker that has ended are returned once."""
        with self._lock:
            ended, self._ended_histories = self._ended_histories, []
            return [*ended, *((worker.name, worker.history) for worker in self.connected)]


_COUNTS: Mapping[str, Callable[[ConnectedWorker], Mapping[str, int]]] = {
    "counters": lambda worker: worker.flow.tasks.counters,
    "retried": lambda worker: worker.flow.tasks.retried(),
    "died": lambda worker: worker.flow.tasks.died(),
}


def _identity(hello: Hello) -> bytes:
    return hashlib.sha256(hello.secret).digest()[:16]


def _renewed(renewals: Sequence[Renewal], answer: Future[Any]) -> None:
    """Pass on the renewals that the ledger has confirmed. After a failure, the next beats are renewed instead."""
    if not answer.cancelled() and answer.exception() is None:
        for (_, confirm), is_renewed in zip(renewals, answer.result(), strict=True):
            if is_renewed:
                confirm()
