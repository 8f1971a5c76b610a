"""The components of a node that implement its API. `node/parts/api_parts.py` constructs them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from quorate.cluster.node.cancels.cancels import Cancels
from quorate.cluster.node.dead_letters.dead import DeadTasks
from quorate.cluster.node.delays.delayed_tasks import DelayedTasks
from quorate.cluster.node.delays.early_runs import EarlyRuns
from quorate.cluster.node.handlers.handlers import NodeHandlers
from quorate.cluster.node.handlers.missing_handlers import MissingHandlers
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.load.runs import NodeRuns
from quorate.cluster.node.monitoring.ledger_directory import LedgerDirectory
from quorate.cluster.node.monitoring.views import NodeViews
from quorate.cluster.node.queues.backlog_tracker import BacklogTracker
from quorate.cluster.node.queues.peer_queries import PeerQueries
from quorate.cluster.node.queues.waiting_tasks import WaitingTasks
from quorate.cluster.node.recovery.owner_upkeep import OwnerUpkeep
from quorate.cluster.node.schedules.schedules import Schedules
from quorate.cluster.node.search.task_search import TaskSearch
from quorate.cluster.node.submitting.alias_keeper import AliasKeeper
from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.node.submitting.local_keys import LocalKeys
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.node.task_status.doubts import Doubts
from quorate.cluster.node.task_status.jobs import Jobs
from quorate.cluster.node.task_status.log_queries import LogQueries
from quorate.cluster.node.task_status.task_inspector import TaskInspector
from quorate.cluster.node.task_status.tasks import NodeTasks
from quorate.consensus import KeyService


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiComponents:
    """The components that the API methods call. `partition_count` is that of the task topic, or 0 if it is unknown."""

    ledger: KeyService
    ledger_directory: LedgerDirectory
    gate: KeyGate
    owner_record: OwnerUpkeep
    submits: Submits
    local_keys: LocalKeys
    aliases: AliasKeeper
    tasks: NodeTasks
    logs: LogQueries
    cancels: Cancels
    jobs: Jobs
    dead: DeadTasks
    delayed: DelayedTasks
    doubts: Doubts
    history: TaskHistory
    search: TaskSearch
    explanations: TaskInspector
    views: NodeViews
    runs: NodeRuns
    changes: OperatorChanges
    handlers: NodeHandlers
    missing: MissingHandlers
    schedules: Schedules
    backlog: BacklogTracker
    peers: PeerQueries
    waiting: WaitingTasks
    early: EarlyRuns
    partition_count: Callable[[], int]
