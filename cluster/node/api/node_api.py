"""The whole API of a node, as the gRPC server and the web server call it."""

from __future__ import annotations

from quorate.cluster.node.api.cluster_api import ClusterApi
from quorate.cluster.node.api.control_api import ControlApi
from quorate.cluster.node.api.log_api import LogApi
from quorate.cluster.node.api.outcome_api import OutcomeApi
from quorate.cluster.node.api.queue_api import QueueApi
from quorate.cluster.node.api.schedule_api import ScheduleApi
from quorate.cluster.node.api.task_api import TaskApi


class NodeApi(TaskApi, LogApi, OutcomeApi, ControlApi, QueueApi, ClusterApi, ScheduleApi):
    """The base class of `Node`, which sets `_components` when it starts."""
