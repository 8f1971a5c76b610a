"""The read-only values that `Client` returns to operators, and the filters that select them.

Names that end in `_s` are durations in seconds. Times that end in `_ms` are milliseconds since the Unix epoch.
"""

from quorate.cluster.values.views.dead import AttemptView, DeadFilter, DeadPage, DeadView, SettledPage, SettledView
from quorate.cluster.values.views.delays import DelayedPage, DelayedView, SchedulesPage, ScheduleView
from quorate.cluster.values.views.doubts import DoubtsPage, DoubtView, OvertakenPage, OvertakenView, ResolvedView
from quorate.cluster.values.views.handlers import (
    HandlerRunsView,
    HandlersView,
    PeriodView,
    ReasonView,
    RenameView,
    RunnerView,
    RunsView,
    SourceView,
    WaitingView,
)
from quorate.cluster.values.views.history import (
    DependenciesView,
    DependentsView,
    ExplainView,
    HistoryPage,
    RunView,
    TaskFilter,
    WhyView,
)
from quorate.cluster.values.views.lanes import (
    BacklogView,
    ChangeView,
    LabelView,
    LanesView,
    LimitsView,
    NamedLimitView,
    RunningView,
    TenantUseView,
)
from quorate.cluster.values.views.nodes import (
    DrainState,
    LaneView,
    MachineView,
    MemberView,
    NodeView,
    PeerView,
    ProblemView,
)
from quorate.cluster.values.views.queues import QueuesView, QueueView, RunNowView, UnfinishedPage, UnfinishedView
from quorate.cluster.values.views.search import FoundTask, SearchPage, TaskQuery
from quorate.cluster.values.views.task_logs import LogEntry, LogPage
from quorate.cluster.values.views.workers import LostWorkerView, WorkerState, WorkerView

__all__ = [
    "AttemptView",
    "BacklogView",
    "ChangeView",
    "DeadFilter",
    "DeadPage",
    "DeadView",
    "DelayedPage",
    "DelayedView",
    "DependenciesView",
    "DependentsView",
    "DoubtView",
    "DoubtsPage",
    "DrainState",
    "ExplainView",
    "FoundTask",
    "HandlerRunsView",
    "HandlersView",
    "HistoryPage",
    "LabelView",
    "LaneView",
    "LanesView",
    "LimitsView",
    "LogEntry",
    "LogPage",
    "LostWorkerView",
    "MachineView",
    "MemberView",
    "NamedLimitView",
    "NodeView",
    "OvertakenPage",
    "OvertakenView",
    "PeerView",
    "PeriodView",
    "ProblemView",
    "QueueView",
    "QueuesView",
    "ReasonView",
    "RenameView",
    "ResolvedView",
    "RunNowView",
    "RunView",
    "RunnerView",
    "RunningView",
    "RunsView",
    "ScheduleView",
    "SchedulesPage",
    "SearchPage",
    "SettledPage",
    "SettledView",
    "SourceView",
    "TaskFilter",
    "TaskQuery",
    "TenantUseView",
    "UnfinishedPage",
    "UnfinishedView",
    "WaitingView",
    "WhyView",
    "WorkerState",
    "WorkerView",
]
