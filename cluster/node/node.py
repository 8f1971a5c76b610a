"""The `Node` class, which starts and stops all parts of a node in order.

It starts the ledger, the Kafka topics, the executor and then the parts in `parts/`. The methods for applications
and operators are in `api/`. If a part's thread dies, `failed` is set and `failure` has the reason.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from quorate.cluster.kafka.access.access_check import await_kafka, require_rights
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.node.api.node_api import NodeApi
from quorate.cluster.node.broadcasts.relay import BroadcastRelay
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.members.node_news import NodeNews, encode_news
from quorate.cluster.node.parts.local_parts import LocalParts
from quorate.cluster.node.parts.parts import Parts
from quorate.cluster.node.recovery.founding import voters_to_join
from quorate.cluster.node.recovery.markers import RemoteLeaseMarker, why_outdated
from quorate.cluster.node.recovery.rollback import outdated_ledger
from quorate.cluster.node.submitting.local_keys import LocalKeys
from quorate.cluster.node.topics.topic_upkeep import require_safe_topics
from quorate.cluster.values.errors import SettingsError, Unavailable, Unrecorded
from quorate.cluster.values.log.topics import all_groups, history_topic, keyed_topics, logs_topic, owner_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.timings import DEFAULT_TIMINGS, Timings
from quorate.executor.internal_api import needs_linux

if TYPE_CHECKING:
    from quorate.cluster.node.workers.worker_service import Authorize
    from quorate.executor.internal_api import Access

# At shutdown, the executor gets this long to return its queued tasks, so that the handover need not claim them.
HANDOVER_DELAY_S = 0.05
MARKS_WITHIN_S = 3.0  # how long a shutdown waits at least for finished tasks to be marked
KAFKA_TRIES = 3  # for each step of the start that needs Kafka
HANDLERS_S = 300.0  # the timeout for the handlers' imports and start hooks, which may load a large model
BUG_EXCEPTIONS = (
    ArithmeticError,
    AssertionError,
    AttributeError,
    LookupError,
    NameError,
    RuntimeError,
    TypeError,
    ValueError,
)

Value = TypeVar("Value")

_log = logging.getLogger(__name__)


class Node(NodeApi):
    """A Quorate node that runs inside your process.

    It joins the Raft group, consumes tasks from Kafka and runs them in worker processes. Call `start` first. The
    methods that submit tasks, report state or make changes are thread-safe. Applications normally reach them through
    `Client`.

    Args:
        settings: The node's configuration.

    Attributes:
        failed: A `threading.Event` that is set after a fatal error. Call `stop` when it is set.
        failure: The first fatal error, or None.

    Raises:
        SettingsError: A setting is invalid, or the system is not Linux.
    """

    def __init__(self, settings: NodeSettings, *, _timings: Timings = DEFAULT_TIMINGS) -> None:
        if (why := needs_linux("a node")) is not None:
            raise SettingsError(why)
        self._settings = settings = settings.checked()
        self.failed = threading.Event()
        self.failure: BaseException | None = None
        self._stop_once = threading.Lock()
        self._is_stopping = threading.Event()
        self._is_started = threading.Event()
        self._is_kafka_prepared = False
        self._parts: Parts | None = None
        self._remote_leases = RemoteLeaseMarker(settings.data_dir)
        self._local = LocalParts(
            settings, _timings, self.why_not_ready, self.fail, outwaits_lease=self._remote_leases.is_set
        )

    def start(self) -> None:
        """Open the ledger, create any missing topics, load the handlers and start consuming tasks.

        The node may not be ready yet when this method returns; see `why_not_ready`. Errors from opening the ledger or
        loading the handlers are raised unchanged.

        Raises:
            SettingsError: The configuration cannot be used, for example because Kafka rejects the node's credentials.
            Unavailable: Kafka did not respond in time.
        """
        local, settings = self._local, self._settings
        try:
            if evidence := why_outdated(settings.data_dir):
                raise outdated_ledger(settings, evidence)
            local.ledger.start(find_group=self._find_voters)
            local.ledger.broadcast_status(encode_news(NodeNews(name=settings.name, api=settings.api)))
            self._prepare_kafka()
            require_safe_topics(settings)
            self._ensure_history()
            self._ensure_logs()
            parts = self._parts = Parts(local)
            self._components = parts.api
            local.handlers.load_plugins()
            local.executor.start(HANDLERS_S)
            local.handlers.check_guarantees()
            if not local.executor.handlers:
                _log.info("no_own_handlers: tasks run only on workers and other nodes; see --handlers")
            if settings.workers_listen is not None:
                self._remote_leases.set()
            local.handlers.listen_for_workers(self._service_for)
            local.limits.apply(local.executor)
            local.handlers.set_disabled(local.limits.state().paused_names(Kind.SOURCE))
            local.handlers.start()
            local.labels.start(local.ledger, local.executor, local.workers.labels)
            parts.start()
            self._is_started.set()
        except BaseException:
            local.handlers.stop()
            local.labels.stop()
            local.ledger.stop()
            local.executor.stop(0.0)
            if self._parts is not None:
                self._parts.stop_producers()
            raise

    def worker_service(self, authorize: Authorize) -> Any:
        """Return the gRPC service to which workers connect. For internal use."""
        from quorate.cluster.node.workers.worker_service import worker_service  # imported late, because it loads gRPC

        return worker_service(self._local.workers, authorize)

    @property
    def broadcasts(self) -> BroadcastRelay:
        """The part that serves broadcasts. For internal use."""
        return self._local.broadcasts

    @property
    def local_keys(self) -> LocalKeys:
        """The part that issues keys for single submits. For internal use."""
        return self._components.local_keys

    def _service_for(self, access: Access) -> Any:
        from quorate.cluster.node.workers.worker_service import wrong_token

        return self.worker_service(partial(wrong_token, access))

    def _find_voters(self) -> Sequence[str]:
        self._prepare_kafka()  # first, because it explains a missing ACL
        return self._with_kafka(partial(voters_to_join, self._settings))

    def _prepare_kafka(self) -> None:
        if not self._is_kafka_prepared:
            self._with_kafka(self._prepare_topics)
            self._is_kafka_prepared = True

    def _with_kafka(self, step: Callable[[], Value]) -> Value:
        """Wait for Kafka and call `step`, with retries in case a broker goes down again in between."""
        tries_left = KAFKA_TRIES
        while True:
            await_kafka(self._settings.kafka_access, keyed_topics(self._settings.prefix)[0])
            try:
                return step()
            except Unavailable as error:
                if not (tries_left := tries_left - 1):
                    raise
                _log.warning("kafka_went_away_again tries_left=%d why=%s", tries_left, error)

    def _prepare_topics(self) -> None:
        """Create the topics and check the ACLs."""
        access, prefix = self._settings.kafka_access, self._settings.prefix
        topics = [*keyed_topics(prefix), owner_topic(prefix)]
        voters = {*self._settings.peers, *(() if self._settings.join else [self._settings.listen])}
        ensure_topics(access, topics, nodes=len(voters))
        require_rights(access, topics, all_groups(prefix))

    def _ensure_history(self) -> None:
        """Create the history topic. A failure is only logged, because tasks can run without it."""
        topic = history_topic(self._settings.prefix)
        try:
            ensure_topics(self._settings.kafka_access, [topic])
        except (SettingsError, Unavailable) as error:
            _log.warning("no_history_of_tasks topic=%s why=%s", topic, error)

    def _ensure_logs(self) -> None:
        """Create the logs topic. A failure is only logged, because tasks can run without it."""
        topic = logs_topic(self._settings.prefix)
        try:
            ensure_topics(self._settings.kafka_access, [topic])
        except (SettingsError, Unavailable) as error:
            _log.warning("no_logs_of_tasks topic=%s why=%s", topic, error)

    def stop(
        self,
        grace_s: float = math.inf,
        *,
        interrupt_when: Callable[[], bool] = lambda: False,
        after_tasks: Callable[[], None] = lambda: None,
    ) -> None:
        """Shut the node down gracefully. Further calls do nothing.

        The node starts no more tasks, hands its partitions over to the other nodes, and lets running tasks finish.
        If it cannot record the outcomes of all of them, it sets `failed`, and `failure` names the tasks.

        Args:
            grace_s: Seconds that running tasks get to finish or clean up, as for `Executor.stop`. By default there is
                no limit.
            interrupt_when: Called several times a second during the wait. Once it returns true, the running tasks are
                interrupted, and get at most five seconds for cleaning up.
            after_tasks: Called when no task is running any more. Until it returns, the node still accepts submits and
                queries, so stop any server that the tasks use here.
        """
        with self._stop_once:
            if self._is_stopping.is_set():
                return
            self._is_stopping.set()
        local, deadline = self._local, time.monotonic() + grace_s
        parts = self._parts if self._parts is not None and self._parts.is_started else None
        if parts is not None:
            parts.stop_dispatching()
        local.handlers.stop()
        if parts is not None:
            self._finish_tasks(parts, grace_s, interrupt_when)
            if keys := parts.await_outcomes(MARKS_WITHIN_S, deadline, interrupt_when):
                self.fail(Unrecorded(keys))
        local.is_closing.set()
        try:
            after_tasks()
        finally:
            if parts is not None:
                parts.stop()
            local.ledger.stop()

    def _finish_tasks(self, parts: Parts, grace_s: float, interrupt_when: Callable[[], bool]) -> None:
        local = self._local
        local.labels.stop()
        # Stopping the executor blocks while tasks finish, so the partitions are handed over from another thread.
        handover_timer = threading.Timer(HANDOVER_DELAY_S, parts.hand_over)
        handover_timer.start()
        local.executor.stop(grace_s, interrupt_when=interrupt_when)
        handover_timer.cancel()
        if local.ledger.lease()[0]:  # with a session of its own, this process has outwaited its predecessor's
            self._remote_leases.clear()

    @property
    def has_started(self) -> bool:
        """Whether `start` has completed. Until then, `why_not_ready` is the only query that you may call."""
        return self._is_started.is_set()

    def why_not_ready(self) -> str:
        """Report whether this node can consume tasks, regardless of the state of other nodes.

        Returns:
            The reason why the node is not ready, or an empty string if it is ready.
        """
        if self.failed.is_set():
            return f"it failed: {self.failure}"
        if self._is_stopping.is_set():
            return "it is stopping"
        if self._parts is None or not self._is_started.is_set():
            return "it is starting"
        return self._parts.why_not_ready()

    def fail(self, error: BaseException) -> None:
        """Record a fatal error and set `failed`. This can be called from any thread, and does not stop the node.

        Args:
            error: The error. Only the first one is kept in `failure`.
        """
        if self.failure is None:
            self.failure = error
            if isinstance(error, BUG_EXCEPTIONS):
                _log.error("node_broke: this is a bug in Quorate; please report it with this traceback", exc_info=error)
        self.failed.set()
