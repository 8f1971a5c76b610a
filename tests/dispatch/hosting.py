"""A node as the host of guests: the real `HostedWorkers` and `ConnectedWorker`, without their threads and without gRPC."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from quorate.cluster.node.flow import flow_thread, worker_flow
from quorate.cluster.node.flow.task_reports import TaskReports
from quorate.cluster.node.members.worker_catalog import WorkerCatalog
from quorate.cluster.node.workers import connected_worker, executor_proxy, hosted_workers
from quorate.cluster.node.workers.connected_worker import Attachment, ConnectedWorker, Host
from quorate.cluster.node.workers.connection import Connection
from quorate.cluster.node.workers.hosted_workers import HostedWorkers
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.manifest import decode_manifest
from quorate.cluster.worker import session
from quorate.executor import Task
from tests.dispatch.flow_site import FlowSite
from tests.dispatch.kafka import Producer
from tests.dispatch.ledger import GuestReplica
from tests.dispatch.link import Link

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World


def replace_the_threads(stack: ExitStack, world: World, clock: Any) -> None:
    """Give hosts and guests the virtual clock and the simulated ledger."""
    for owner, name, value in (
        *(
            (module, "time", clock)
            for module in (connected_worker, executor_proxy, flow_thread, hosted_workers, session)
        ),
        *((module, "wall_clock_ms", lambda: world.wall_ms) for module in (connected_worker, executor_proxy, session)),
        (worker_flow, "polling", world.blocking.polling),
        (flow_thread, "WatchedThread", _NoThread),
        (hosted_workers, "OnDemandThread", _NoThread),
        (hosted_workers, "GuestLedger", GuestReplica),
        (hosted_workers, "ConnectedWorker", partial(_new_worker, world)),
    ):
        stack.enter_context(patch.object(owner, name, value))


class _NoThread:
    def __init__(self, *_: object) -> None:
        self.stopping = threading.Event()

    def start(self) -> None: ...

    def stop(self) -> None:
        self.stopping.set()

    def is_alive(self) -> bool:
        return not self.stopping.is_set()


class Hosting:
    """`sites` has the guests that have not been stopped."""

    def __init__(self, world: World, node: Node, context: Any) -> None:
        self._world, self._node = world, node
        self._catalog = WorkerCatalog(node.keys.workers)
        self.workers = workers = HostedWorkers(context, self._catalog)
        self._calls: list[_Call] = []
        self._sites: list[GuestSite] = []
        self._turn_s = float("inf")
        workers.wake = node.keys.workers.on_change = partial(self._turn_in, 0.001)
        clients: Any = Producer(world, node), node
        reports = TaskReports(), node.logs
        workers.open(Host(context, node.thread, node.inbox, *reports, workers.totals, *clients, world.restores.loss))

    @property
    def sites(self) -> list[GuestSite]:
        self._sites = [site for site in self._sites if not site.is_stopped]
        return self._sites

    def accept(self, link: Link) -> None:
        self._calls = [*(call for call in self._calls if call.link.down.is_open), _Call(self._world, self, link)]

    def stop(self) -> None:
        self._world.blocking.start(self.workers.stop, self._node)

    def close(self) -> None:
        for call in self._calls:
            call.link.lose_one_end()

    def leftovers(self) -> dict[str, Any]:
        parts: dict[str, Any] = {site.name: site.leftovers() for site in self.sites}
        parts["flows"] = set(self._node.thread._workers) ^ {each.flow for each in self.workers.connected}
        return {name: part for name, part in parts.items() if part}

    def _turn_in(self, wait_s: float) -> None:
        if (at := self._world.now + wait_s) < self._turn_s:
            self._turn_s = at
            self._world.at(at, partial(self._turn, at), self._node)

    def _turn(self, at: float) -> None:
        if at == self._turn_s:
            self._turn_s = float("inf")
            if self.workers.connected and self.workers._thread.is_alive():
                self._turn_in(self.workers._turn(self._world.now) + 1e-6)


class _Call(Connection):
    """Takes the steps of `worker_service.py` for one link."""

    def __init__(self, world: World, hosting: Hosting, link: Link) -> None:
        super().__init__()
        self._world, self._workers, self.link = world, hosting.workers, link
        self._greeting: list[Any] = []
        self._worker: ConnectedWorker | None = None
        link.up.receive, link.up.ended = self._receive, partial(self._end, "the connection was lost")

    def put(self, messages: Iterable[protocol.ToWorker]) -> None:
        if not self.why_closed:
            self.link.down.send(messages)

    def close(self, why: str) -> None:
        if not self.why_closed:
            super().close(why)
            self._world.trace(f"{self.link.host.name} disconnects {self.link.guest.name}: {why}")
            self.link.is_finished = self.is_finished
            self.link.down.finish()
            self.link.up.reset()

    def _receive(self, message: protocol.FromWorker) -> None:
        if self._worker is None:
            self._greet(message)
        elif isinstance(message, protocol.Goodbye):
            self._block(partial(self._worker.receive, message))
        else:
            self._worker.receive(message)

    def _greet(self, message: protocol.FromWorker) -> None:
        if isinstance(message, protocol.Beat):
            return self._workers.renew_attaching(self._greeting[0], message, self)
        self._greeting.append(message)
        hello, *rest = self._greeting
        if len(rest) < hello.held or self.why_closed:
            return
        is_declared = isinstance(message, protocol.Declarations)
        manifest = decode_manifest(message.manifest) if is_declared else self._workers.catalog.manifest(hello.digest)
        if manifest is None:
            self.put([protocol.NeedManifest()])
            return

        def attach() -> None:
            try:
                self._worker = self._workers.attach(hello, manifest, rest[: hello.held], self)
            except Unavailable as error:
                self.close(str(error))
            self._workers.wake()

        self._block(attach)

    def _block(self, action: Callable[[], None]) -> None:
        def run() -> None:
            action()
            self.link.up.is_busy = False
            if not self.link.up.is_open:
                self._end("the connection was lost")

        self.link.up.is_busy = True
        self._world.blocking.start(run, self.link.host)

    def _end(self, why: str) -> None:
        self.close(why)
        if self._worker is not None and not self.link.up.is_busy:
            self._worker.disconnect(why)
            self._workers.wake()


def _raise(error):
    raise error


def _new_worker(world: World, host: Host, attachment: Attachment, call: _Call) -> ConnectedWorker:
    world.progress.moved(attachment.ledger.session)
    site = GuestSite(world, ConnectedWorker(host, attachment, call), call.link)
    call.link.host.hosting.sites.append(site)
    return site.worker


class GuestSite(FlowSite):
    """A guest on one host. It is paused and dies with that host."""

    def __init__(self, world: World, real: ConnectedWorker, link: Link) -> None:
        self.worker, self.host, self.guest, self._link = real, link.host, link.guest, link
        self.name, self.keys = f"{link.guest.name}@{link.host.name}", real._ledger
        self.runner, real._ledger.site = link.guest, self
        self._follow(world, real.flow)
        real.flow._context.failed = _raise
        self._offer, real.executor.offer = real.executor.offer, self._checked_offer
        if link is link.guest.link:
            link.guest.site = self

    @property
    def reasons(self):
        return self.flow.feed.reasons

    @property
    def is_stopped(self) -> bool:
        return self.flow.has_ended

    @property
    def is_alive(self) -> bool:
        return self.host.is_alive and not self.is_stopped

    @property
    def paused_until_s(self) -> float:
        return self.host.paused_until_s

    @property
    def clock_error_ms(self) -> int:
        return self.host.clock_error_ms

    def leftovers(self) -> dict[str, Any]:
        proxy = self.worker.executor
        parts = {
            "open": proxy._open,
            "unsettled": proxy._unsettled,
            "delivered": self.flow.feed._delivered,
            "unaccounted": proxy._unaccounted,
        }
        parts["former connection"] = not (self.guest.is_alive and self._link is self.guest.link)
        return super().leftovers() | {name: part for name, part in parts.items() if part}

    def _checked_offer(self, tasks: Sequence[Task]) -> None:
        self._world.invariants.offered(self, tasks)
        self._world.step(self)
        if self._link is self.guest.link:
            self.guest.records |= {task.key: self.life.record(task.key) for task in tasks}
            claims = {task.key: self.life.claim_of(task.key) for task in tasks}
            self.guest.claims |= {key: attempt and session for key, (attempt, session) in claims.items()}
        self._offer(tasks)
