"""Describes the cluster's workers, from this node's connections, the statuses of the other nodes and the ledger."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.members.node_news import WorkerNews, decode_news
from quorate.cluster.node.members.other_nodes import STATUS_CURRENT_S
from quorate.cluster.node.workers.hosted_workers import HostedWorkers
from quorate.cluster.node.workers.worker_news import news_of
from quorate.cluster.values.views import SourceView, WorkerState, WorkerView
from quorate.executor import Kind as SourceKind
from quorate.executor import SourceState
from quorate.executor.internal_api import code_of

DISCONNECTED = "no node has a connection to it; unless it reconnects before its lease expires, its tasks are taken over"
VERSION_DIGITS = 8  # of a manifest's digest


class WorkerViews:
    """Thread-safe."""

    def __init__(self, context: NodeContext, workers: HostedWorkers) -> None:
        self._context = context
        self._workers = workers
        self._catalog = workers.catalog

    def hosted(self) -> list[WorkerView]:
        """List the workers that are connected to this node."""
        name = self._context.settings.name
        return [self._view(name, worker) for worker in news_of(self._workers.connected)]

    def of_cluster(self) -> list[WorkerView]:
        """List every worker that has an open session, by name."""
        ledger = self._context.ledger
        away = set(ledger.away())
        current = (
            decode_news(status)
            for peer, (age_s, status) in ledger.peer_status().items()
            if age_s < STATUS_CURRENT_S and peer not in away
        )
        elsewhere = [self._view(news.name, worker) for news in current for worker in news.workers]
        # Two nodes can list a worker that has just moved. The later connection counts.
        connected = {each.session: each for each in sorted(elsewhere + self.hosted(), key=lambda one: one.since_ms)}
        digests = {each.session: each.digest for each in self._catalog.table.workers.values()}
        views = [
            connected.get(each.number) or self._disconnected(each.node, each.number, digests.get(each.number, b""))
            for each in ledger.sessions()
            if each.open and each.is_guest
        ]
        return sorted(views, key=lambda one: (one.name, one.session))

    def sources(self) -> Sequence[SourceView]:
        """List one handler source for each manifest that a worker of the cluster has."""
        disabled = self._context.limits.state().paused_names(Kind.SOURCE)
        named = ((self._catalog.source_name(manifest), manifest) for manifest in self._catalog.live.values())
        views = [
            SourceView(
                name=name,
                kind=SourceKind.REMOTE.value,
                version=code_of(next(iter(manifest.handlers.values()), None)) or manifest.digest.hex()[:VERSION_DIGITS],
                state=(SourceState.DISABLED if name in disabled else SourceState.READY).value,
                handlers=tuple(manifest.handlers),
            )
            for name, manifest in named
        ]
        return sorted(views, key=lambda one: (one.name, one.version))

    def _view(self, host: str, worker: WorkerNews) -> WorkerView:
        source, handler_count, queues = self._source(bytes.fromhex(worker.manifest))
        return WorkerView(
            name=worker.name,
            session=worker.session,
            state=worker.state,
            ready=worker.state == WorkerState.READY,
            why_not_ready=worker.why_not_ready,
            node=host,
            version=worker.version,
            source=source,
            handler_count=handler_count,
            slots=worker.slots,
            running=worker.running,
            done=worker.done,
            failed=worker.failed,
            since_ms=worker.since_ms,
            adjustments=dict(worker.adjustments),
            queues=queues,
        )

    def _disconnected(self, name: str, session: int, digest: bytes) -> WorkerView:
        source, handler_count, queues = self._source(digest)
        return WorkerView(
            name=name,
            session=session,
            state=WorkerState.DISCONNECTED.value,
            ready=False,
            why_not_ready=DISCONNECTED,
            source=source,
            handler_count=handler_count,
            queues=queues,
        )

    def _source(self, digest: bytes) -> tuple[str, int, tuple[str, ...]]:
        """Return a manifest's source name, number of handlers and queues. The catalog can lag by a second."""
        if (manifest := self._catalog.live.get(digest)) is None:
            return "", 0, ()
        return self._catalog.source_name(manifest), len(manifest.handlers), manifest.queues
