"""A node as the host of guests: the real `HostedWorkers` and `Agent`, without their threads and without gRPC."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from quorate.cluster.node.flow import flow_thread
from quorate.cluster.node.flow.task_reports import TaskReports
from quorate.cluster.node.members.worker_catalog import WorkerCatalog
from quorate.cluster.node.workers import agent, executor_proxy, hosted_workers, worker_flow
from quorate.cluster.node.workers.agent import Agent, Attachment, Host
from quorate.cluster.node.workers.connection import Connection
from quorate.cluster.node.workers.hosted_workers import HostedWorkers
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.manifest import decode_manifest
from quorate.cluster.worker import session
from quorate.executor import Task
from tests.dispatch.flow_site import FlowSite, Inbox
from tests.dispatch.kafka import Producer
from tests.dispatch.ledger import GuestReplica
from tests.dispatch.link import Link

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World


def replace_the_threads(stack: ExitStack, world: World, clock: Any) -> None:
    """Give hosts and guests the virtual clock and the simulated ledger."""
    for owner, name, value in (
        *((module, "time", clock) for module in (agent, executor_proxy, flow_thread, hosted_workers, session)),
        *((module, "wall_clock_ms", lambda: world.wall_ms) for module in (agent, executor_proxy, session)),
        (worker_flow, "polling", world.blocking.polling),
        (flow_thread, "WatchedThread", _NoThread),
        (hosted_workers, "OnDemandThread", _NoThread),
        (hosted_workers, "GuestLedger", GuestReplica),
        (hosted_workers, "Agent", partial(_new_agent, world)),
        (agent, "FlowInbox", Inbox),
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
    """`sites` has the agents that have not been stopped."""

    def __init__(self, world: World, node: Node, context: Any) -> None:
        self._world, self._node = world, node
        self._catalog = WorkerCatalog(node.keys.workers)
        self.workers = workers = HostedWorkers(context, self._catalog)
        self._calls: list[_Call] = []
        self._sites: list[AgentSite] = []
        self._turn_s = float("inf")
        workers.wake = node.keys.workers.on_change = partial(self._turn_in, 0.001)
        clients: Any = node.scanner, Producer(world, node), node
        workers.open(Host(context, node.router, TaskReports(), workers.totals, *clients, world.restores.loss))

    @property
    def sites(self) -> list[AgentSite]:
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
        parts["router"] = set(self._node.router._agents.values()) ^ set(self.workers.agents)
        parts["offer turns"] = self._node.router._told_at.keys() - self._node.router._agents.keys()
        return {name: part for name, part in parts.items() if part}

    def _turn_in(self, wait_s: float) -> None:
        if (at := self._world.now + wait_s) < self._turn_s:
            self._turn_s = at
            self._world.at(at, partial(self._turn, at), self._node)

    def _turn(self, at: float) -> None:
        if at == self._turn_s:
            self._turn_s = float("inf")
            if self.workers.agents and self.workers._thread.is_alive():
                self._turn_in(self.workers._turn(self._world.now) + 1e-6)


class _Call(Connection):
    """Takes the steps of `worker_service.py` for one link."""

    def __init__(self, world: World, hosting: Hosting, link: Link) -> None:
        super().__init__()
        self._world, self._workers, self.link = world, hosting.workers, link
        self._greeting: list[Any] = []
        self._greeted_s = 0.0
        self._agent: Agent | None = None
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
        if self._agent is None:
            self._greet(message)
        elif isinstance(message, protocol.Goodbye):
            self._block(partial(self._agent.receive, message))
        else:
            self._agent.receive(message)

    def _greet(self, message: protocol.FromWorker) -> None:
        self._greeted_s = self._greeted_s or self._world.now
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
                self._agent = self._workers.attach(hello, self._greeted_s, manifest, rest[: hello.held], self)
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
        if self._agent is not None and not self.link.up.is_busy:
            self._agent.disconnect(why)
            self._workers.wake()


def _new_agent(world: World, host: Host, attachment: Attachment, call: _Call) -> Agent:
    world.progress.moved(attachment.ledger.session)
    site = AgentSite(world, Agent(host, attachment, call), call.link)
    call.link.host.hosting.sites.append(site)
    return site.agent


class AgentSite(FlowSite):
    """The flow thread of an agent. It is paused and dies with its host."""

    def __init__(self, world: World, real: Agent, link: Link) -> None:
        self.agent, self.host, self.guest, self._link = real, link.host, link.guest, link
        self.name, self.keys = f"{link.guest.name}@{link.host.name}", real._ledger
        self.runner, real._ledger.site = link.guest, self
        super().__init__(world, real.inbox)
        self._follow(real.flow)
        self._offer, real.executor.offer = real.executor.offer, self._checked_offer
        if link is link.guest.link:
            link.guest.site = self
        self._turn_in(0.0)

    @property
    def is_stopped(self) -> bool:
        return not self.flow._thread.is_alive()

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
        proxy = self.agent.executor
        parts = {"open": proxy._open, "unsettled": proxy._unsettled, "unaccounted": proxy._unaccounted}
        parts["former agent"] = not (self.guest.is_alive and self._link is self.guest.link)
        return super().leftovers() | {name: part for name, part in parts.items() if part}

    def _checked_offer(self, tasks: Sequence[Task]) -> None:
        self._world.invariants.offered(self, tasks)
        self._world.step(self)
        if self._link is self.guest.link:
            self.guest.records |= {task.key: self.life.record(task.key) for task in tasks}
        self._offer(tasks)
