"""The client's side of the operator calls, such as listing members or changing a limit.

The methods return steps. The blocking or asyncio client does the I/O. Most methods go through `ask`, which looks up the
call's message types in `CALLS` and tries one node after another until one answers.

In the parameters, `verb` names the action to take, and `who` is the operator's name, which is recorded with a change.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple, TypeVar

from quorate.cluster.client.call_parts import key_parts
from quorate.cluster.client.conversation import ATTEMPT_S, Conversation, Steps
from quorate.cluster.client.submitting.new_tasks import Arguments, new_task
from quorate.cluster.rpc.liveness import REPORT_PATIENCE_S
from quorate.cluster.rpc.operator_calls import CALLS, request_of, value_of
from quorate.cluster.rpc.wire import TASKS_MAX
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.task import Cancellation, OutputView
from quorate.cluster.values.views import (
    DeadFilter,
    DeadPage,
    ExplainView,
    HistoryPage,
    LimitsView,
    MachineView,
    ResolvedView,
    RunNowView,
    SchedulesPage,
    ScheduleView,
    SearchPage,
    SettledPage,
    TaskFilter,
    TaskQuery,
    UnfinishedPage,
)
from quorate.executor.internal_api import split_zones

DETAILS_S = 2.0  # for the second request of `explain`, whose first may already have waited for a dead node
DEAD_TASKS_PER_CALL = 1000
SETTLED_TASKS_PER_CALL = 4000  # each call connects to Kafka, and waits for it and for the ledger twice

Answer = TypeVar("Answer")


class TimedMachine(NamedTuple):
    view: MachineView
    received_s: float


def at_one_instant(reports: Iterable[TimedMachine | None]) -> list[MachineView]:
    """Return the views that were received, with their clocks adjusted to the time of the first response."""
    received = [report for report in reports if report is not None]
    first_s = min((report.received_s for report in received), default=0.0)
    return [replace(view, now_ms=view.now_ms - round(1000 * (at_s - first_s))) for view, at_s in received]


class OperatorConversation(Conversation):
    """A `Conversation` that also supports the operator calls."""

    def ask(self, name: str, timeout_s: float, /, **fields: Any) -> Steps[Answer]:
        """Return the first answer from any node to a request with `fields`. Raises `Refused` or `Unavailable`."""
        call, deadline = CALLS[name], self.clock() + timeout_s
        request, attempt_s = request_of(call, fields), call.attempt_s or ATTEMPT_S
        response = yield from self.call(name, request, deadline, attempt_s=attempt_s)
        answer: Answer = value_of(call, response)
        return answer

    def ask_each(
        self, name: str, /, until: Callable[[Any], bool] = lambda _: False, **fields: Any
    ) -> Steps[list[Answer]]:
        """Return the answers of the responding nodes, up to one that meets `until`. Raises `Refused` if all refuse."""
        call = CALLS[name]
        request, answers = request_of(call, fields), list[Answer]()
        refused: Refused | None = None
        for address in self.addresses:
            try:
                response = yield from self._report(address, name, request)
            except Unavailable:
                continue
            except Refused as error:
                refused = error
            else:
                answers.append(value_of(call, response))
                if until(answers[-1]):
                    break
        if refused is not None and not answers:
            raise refused
        return answers

    def machine(self, address: str) -> Steps[TimedMachine | None]:
        """Return one node's report on its host, or None if it does not respond. This can take seconds."""
        call = CALLS["Machine"]
        with suppress(Unavailable):
            response = yield from self._report(address, "Machine", call.request(), call.attempt_s)
            return TimedMachine(value_of(call, response), self.clock())
        return None

    def _report(self, address: str, name: str, request: Any, timeout_s: float | None = None) -> Steps[Any]:
        """Ask a node for something that no other node knows."""
        return self.ask_node(address, name, request, timeout_s or ATTEMPT_S, REPORT_PATIENCE_S)

    def pause(self, subject: str, for_s: float | None, who: str, timeout_s: float) -> Steps[LimitsView]:
        """Pause a subject, and return the limits that are then in effect."""
        if for_s is None:
            return self.ask("ChangeLimit", timeout_s, verb="pause", subject=subject, who=who)
        return self.ask("PauseLimit", timeout_s, subject=subject, for_s=for_s, who=who)

    def dead(
        self, chosen: DeadFilter, cursor: str, with_arguments: bool, timeout_s: float, newest: int = 0
    ) -> Steps[DeadPage]:
        """Return one page of the tasks in the dead-letter queue that match the filter `chosen`."""
        fields = {"filter": chosen, "cursor": cursor, "limit": DEAD_TASKS_PER_CALL}
        return self.ask("Dead", timeout_s, with_arguments=with_arguments, newest=newest, **fields)

    def settle_dead(self, verb: str, chosen: DeadFilter, cursor: str, who: str, timeout_s: float) -> Steps[SettledPage]:
        """Retry or discard one page of dead tasks. An unanswered call is safe to repeat."""
        fields = {"filter": chosen, "cursor": cursor, "limit": SETTLED_TASKS_PER_CALL}
        return self.ask("SettleDead", timeout_s, verb=verb, who=who, **fields)

    def retry_dead(self, key: int, arguments: Arguments, who: str, timeout_s: float) -> Steps[int]:
        """Retry a dead task with other arguments, and return the new key."""
        chosen = DeadFilter(keys=(key,))
        page: DeadPage = yield from self.ask("Dead", timeout_s, filter=chosen, limit=1)
        while page.cursor and not page.tasks:
            page = yield from self.ask("Dead", timeout_s, filter=chosen, cursor=page.cursor, limit=1)
        if not page.tasks:
            raise Refused(f"task {key} is not in the dead-letter queue")
        encoded, zones = split_zones(new_task(page.tasks[0].handler, arguments).arguments)
        [new_key] = yield from self.draw(1, timeout_s)  # by which a node recognizes a repeated request
        yield from self.ask("RetryDead", timeout_s, key=key, new_key=new_key, arguments=encoded, zones=zones, who=who)
        return new_key

    def dead_dependencies(self, keys: Sequence[int], timeout_s: float) -> Steps[list[int]]:
        """Return the tasks in the dead-letter queue that these dead tasks need, in the order in which to retry them."""
        return (yield from self.ask("DeadDependencies", timeout_s, keys=list(keys))) if keys else []

    def cancel_job(
        self, keys: Sequence[int], is_forced: bool, timeout_s: float, *, is_timeout_per_request: bool = False
    ) -> Steps[list[Cancellation]]:
        """Like `cancel`, and append the answers for the tasks that wait for these, directly or indirectly.

        A task is cancelled before its dependencies, which would otherwise dead-letter it. A repeated call therefore
        also finds all that an interrupted one has left.
        """
        deadline = self.clock() + timeout_s
        dependents: list[int] = (yield from self.ask("Dependents", timeout_s, keys=list(keys))) if keys else []
        left_s = timeout_s if is_timeout_per_request else deadline - self.clock()
        answers = yield from self.cancel(
            [*dependents, *keys], is_forced, left_s, is_timeout_per_request=is_timeout_per_request
        )
        given = set(keys)
        return answers[len(dependents) :] + [one for one in answers[: len(dependents)][::-1] if one.key not in given]

    def limits(self, with_tenants: bool, tenant: str, timeout_s: float) -> Steps[LimitsView]:
        """Return the limits that are in effect."""
        return self.ask("Limits", timeout_s, with_tenants=with_tenants, tenant=tenant)

    def history(self, chosen: TaskFilter, cursor: str, limit: int, timeout_s: float) -> Steps[HistoryPage]:
        """Return one page of recently finished runs."""
        return self.ask("History", timeout_s, filter=chosen, cursor=cursor, limit=limit)

    def search(self, query: TaskQuery, limit: int, timeout_s: float) -> Callable[[str], Steps[SearchPage]]:
        """Return the function that requests the page at a cursor. It leaves out the tasks that it has returned."""
        seen = set[int]()

        def page_at(cursor: str) -> Steps[SearchPage]:
            page: SearchPage = yield from self.ask(
                "Search", timeout_s, query=query, cursor=cursor, limit=max(1, min(limit, TASKS_MAX))
            )
            tasks = tuple(task for task in page.tasks if task.key not in seen)
            seen.update(task.key for task in tasks)
            return replace(page, tasks=tasks)

        return page_at

    def explain(
        self, key: int, utc_offset_s: int, timeout_s: float, with_dependents: bool = False
    ) -> Steps[ExplainView]:
        """Return a task's explanation, from the node that holds the task if that node responds."""
        fields = {"key": key, "utc_offset_s": utc_offset_s}
        view: ExplainView = yield from self.ask("Explain", timeout_s, with_dependents=with_dependents, **fields)
        if view.ask:  # the API address of the node that holds the task and knows more
            call = CALLS["Explain"]
            request = request_of(call, fields)
            with suppress(Unavailable, Refused):  # its advertised address may be unreachable from here
                response = yield from self._report(view.ask, "Explain", request, DETAILS_S)
                view = replace(value_of(call, response), dependents=view.dependents)
        return view

    def output(self, key: int) -> Steps[OutputView | None]:
        """Return a task's output from any node that has it, or None. Raises `Unavailable` if no node responds."""
        # Any node can answer, except that a node of 0.7 has only the output of its own tasks.
        answers: list[OutputView | None] = yield from self.ask_each("Output", until=bool, key=key)
        if not answers:
            causes = "; ".join(self.failures.values())
            raise Unavailable(f"no node is available: check the addresses, or try again later; last error: {causes}")
        return next(filter(None, answers), None)

    def resolve_doubts(
        self, keys: Sequence[int], decision: str, who: str, timeout_s: float
    ) -> Steps[list[ResolvedView]]:
        """Record an operator's decision on whether tasks in doubt took effect.

        Returns one answer per key, and raises the same errors as `ask`.
        """
        views: list[ResolvedView] = []
        for part in key_parts(keys):
            views += yield from self.ask("ResolveDoubts", timeout_s, keys=part, decision=decision, who=who)
        return views

    def unfinished(
        self, state: str, handler: str, tenant: str, with_arguments: bool, cursor: str, limit: int, timeout_s: float
    ) -> Steps[UnfinishedPage]:
        """Return one page of the tasks that are waiting, running, delayed or retrying, as `state` selects."""
        fields = {"state": state, "handler": handler, "tenant": tenant, "with_arguments": with_arguments}
        return self.ask("Unfinished", timeout_s, cursor=cursor, limit=max(1, min(limit, TASKS_MAX)), **fields)

    def run_now(self, keys: Sequence[int], who: str, timeout_s: float) -> Steps[list[RunNowView]]:
        """Make delayed tasks and retries due immediately, and return one answer per key."""
        views: list[RunNowView] = []
        for part in key_parts(keys):
            views += yield from self.ask("RunNow", timeout_s, keys=part, who=who)
        return views

    def change_schedule(self, verb: str, name: str, who: str, timeout_s: float) -> Steps[int]:
        """Change a schedule. Return the new task's key for "run", otherwise 0. Raises `Refused` or `Unavailable`."""
        # Reserve the new task's key first, so that a repeated request cannot create a second task.
        [key] = (yield from self.draw(1, timeout_s)) if verb == "run" else [0]
        yield from self.ask("ChangeSchedule", timeout_s, verb=verb, name=name, who=who, key=key)
        return key

    def schedules(self, names: Sequence[str], coming: int, timeout_s: float) -> Steps[list[ScheduleView]]:
        """Return the named schedules, or all of them, sorted by name and each with its next `coming` fire times."""
        found, after = list[ScheduleView](), ""
        while True:
            page: SchedulesPage = yield from self.ask("Schedules", timeout_s, names=names, after=after, coming=coming)
            found += page.schedules
            after = page.next
            if not after:
                return found
