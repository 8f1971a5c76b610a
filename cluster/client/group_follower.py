"""Follows the progress and results of many tasks for `TaskGroup`.

A group can have 100,000 tasks, too many to fetch every status in each poll. A poll therefore sends only the tasks'
keys, run-length encoded, and the node replies with a count per state and the keys that are still unfinished. The next
poll asks only about those. Results are fetched separately, once their tasks have finished. A large set of keys is split
into *parts*, one per request.

A group that fits in one `Wait` call spends the time between polls in that call, which returns when its last task ends.
Larger groups only pause, because a waiting caller makes the nodes send marks in smaller batches.

This module does no I/O. Its methods return `Steps`: generators that yield requests and pauses, which the blocking or
asyncio client carries out (`conversation.py`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, fields
from functools import cached_property

from quorate.cluster.client.conversation import WAIT_SLICE_S, Conversation, Pause, Steps, error_instead_of_result
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.key_runs import COUNT_KEYS_MAX, decode_runs, encode_ascending, keys_outside
from quorate.cluster.rpc.mirror import read
from quorate.cluster.rpc.wire import TASKS_MAX
from quorate.cluster.values.errors import QuorateError, Refused, ResultGone, WaitTimeout
from quorate.cluster.values.task import TaskCounts, TaskState, TaskStatus

POLL_SHARE = 0.1  # the poll interval, as a share of the time waited so far
POLL_MIN_S, POLL_MAX_S = 0.02, 0.5  # bounds of the poll interval
POLL_S_PER_KEY = 2e-6  # the least interval for each unfinished key, so that polls take little of a node's time
RESULTS_PER_CALL = 256
ANSWER_GRACE_S = 1.0  # a request may outlast the wait by this much, so that the last poll can still be answered
_STATUS_TIMEOUT_MIN_S = 0.5  # a status request gets this long even after the deadline
_RESULT_TIMEOUT_S = 1.0  # for asking other nodes for a result that one node no longer has

Runs = list[int]  # the run-length encoded keys of one part; see `rpc/key_runs.py`


@dataclass(frozen=True, slots=True, kw_only=True)
class EndedTask:
    """A finished task with its encoded `result`, or the `error` that explains why it has none."""

    key: int
    state: TaskState
    result: bytes | None = None
    error: QuorateError | None = None


FINAL = frozenset({TaskState.DONE, TaskState.DEAD, TaskState.CANCELLED, TaskState.EXPIRED})


class RemainingTasks:
    """The keys that `next_ended` has not returned yet.

    Attributes:
        open: The parts with the keys that are not known to have finished.
        ended: The keys that have finished, but whose outcomes have not been fetched.
        late: The keys that have finished, but whose outcomes the node did not have yet.
        started_at: When the iteration started.
        poll_at: When the next poll is due.
    """

    def __init__(self, keys: Sequence[int], started_at: float) -> None:
        self.open = _parts(keys)
        self.started_at = started_at
        self.ended: deque[int] = deque()
        self.late: list[int] = []
        self.poll_at = started_at

    def __bool__(self) -> bool:
        return bool(self.open or self.ended or self.late)


class GroupFollower:
    """Follows a fixed set of task keys. Its methods return steps, which the client runs."""

    def __init__(self, conversation: Conversation, keys: Sequence[int]) -> None:
        self._conversation = conversation
        self._keys = keys
        self._is_small = len(keys) <= TASKS_MAX
        self._unfinished_count, self._progress_at = 0, 0.0  # as of the last pause that found the count changed
        self.now = conversation.clock

    @cached_property
    def _all_parts(self) -> list[Runs]:
        return _parts(self._keys)

    def count(self, timeout_s: float) -> Steps[TaskCounts]:
        """Return the number of tasks in each state."""
        counts, _ = yield from self._count_parts(self._all_parts, self.now() + timeout_s, only_finished=False)
        return counts

    def wait(self, timeout_s: float) -> Steps[TaskCounts]:
        """Wait until all tasks have finished. Raises `WaitTimeout` or `Unavailable`."""
        started_at = self.now()
        deadline = started_at + timeout_s
        finished_counts = TaskCounts()
        unfinished = self._all_parts
        while unfinished:
            # Each unfinished key costs the node time, so ask only about the first part. The timeout reports on all.
            asked_count = 1 if self.now() < deadline else len(unfinished)
            asked, unasked = unfinished[:asked_count], unfinished[asked_count:]
            counts, still_open = yield from self._count_parts(asked, deadline + ANSWER_GRACE_S)
            finished_counts = _sum(finished_counts, _only_finished(counts))
            unfinished = still_open + unasked
            if still_open and (not unasked or self.now() < deadline):
                yield from self._check_deadline(started_at, timeout_s, unfinished)
                interval_s = POLL_MAX_S if self._is_small else self._interval_s(started_at, still_open)
                yield from self._pause(self.now() + interval_s, deadline, still_open)
        return finished_counts

    def next_ended(self, remaining: RemainingTasks, timeout_s: float) -> Steps[list[EndedTask]]:
        """Wait for some `remaining` tasks to finish, remove them and return their outcomes. Raises as `wait` does."""
        started_at = remaining.started_at
        deadline = started_at + timeout_s + ANSWER_GRACE_S
        while True:
            if not remaining.ended:
                yield from self._poll(remaining, started_at + timeout_s)
            batch = [remaining.ended.popleft() for _ in range(min(RESULTS_PER_CALL, len(remaining.ended)))]
            finished: list[EndedTask] = []
            for status in (yield from self._statuses(batch, deadline)):
                is_result_pending = status.result is None and not status.is_result_gone
                if status.state not in FINAL or (status.state is TaskState.DONE and is_result_pending):
                    remaining.late.append(status.key)
                else:
                    finished.append((yield from self._outcome(status)))
            if finished:
                return finished
            if not remaining.ended:
                yield from self._check_deadline(started_at, timeout_s, remaining.open + _parts(remaining.late))
                remaining.poll_at = self.now() + self._interval_s(started_at, remaining.open)

    def _poll(self, remaining: RemainingTasks, deadline: float) -> Steps[None]:
        """Wait until the next poll is due, and add the tasks that have finished since the last one to `ended`."""
        yield from self._pause(remaining.poll_at, deadline, remaining.open)
        remaining.ended.extend(remaining.late)
        remaining.late, asked, remaining.open = [], remaining.open, []
        for runs in asked:
            _, still_open = yield from self._count_parts([runs], deadline + ANSWER_GRACE_S)
            remaining.ended.extend(keys_outside(runs, still_open[0] if still_open else ()))
            remaining.open += still_open
        # While each poll finds results, the next follows at once, unless it is costly.
        if (interval_s := POLL_S_PER_KEY * _size(remaining.open)) >= POLL_MIN_S:
            remaining.poll_at = self.now() + interval_s

    def _count_parts(
        self, parts: Sequence[Runs], deadline: float, *, only_finished: bool = True
    ) -> Steps[tuple[TaskCounts, list[Runs]]]:
        """Send one request per part, and return the total counts and the parts of the unfinished keys."""
        counts: TaskCounts = TaskCounts()
        unfinished: list[Runs] = []
        for runs in parts:
            request = pb.CountRequest(runs=runs, only_finished=only_finished)
            response = yield from self._conversation.call("Count", request, deadline)
            counts = _sum(counts, read(TaskCounts, response.counts))
            if response.open_runs:
                unfinished.append(list(response.open_runs))
        return counts, unfinished

    def _check_deadline(self, started_at: float, timeout_s: float, unfinished: Sequence[Runs]) -> Steps[None]:
        """If the time is up, raise a `WaitTimeout` that describes the unfinished tasks."""
        if self.now() >= started_at + timeout_s:
            failure = yield from self._conversation.last_error(_keys(unfinished), timeout_s)
            raise WaitTimeout(
                f"{_size(unfinished)} of {len(self._keys)} tasks did not finish within {timeout_s:g} s: wait again, "
                f"or check their status{failure}"
            )

    def _interval_s(self, started_at: float, unfinished: Sequence[Runs]) -> float:
        by_time_s = min(max((self.now() - started_at) * POLL_SHARE, POLL_MIN_S), POLL_MAX_S)
        return max(by_time_s, POLL_S_PER_KEY * _size(unfinished))

    def _pause(self, until: float, deadline: float, unfinished: Sequence[Runs]) -> Steps[None]:
        """Pause until that time or the deadline. A small group goes on as soon as its tasks have finished."""
        self._leave_stalled_node(_size(unfinished))
        until = min(until, deadline)
        if self._is_small and unfinished and (left_s := until - self.now()) > 0:
            request = pb.WaitRequest(keys=_keys(unfinished), timeout_s=left_s)
            if not (yield from self._conversation.call("Wait", request, deadline + ANSWER_GRACE_S)).open_keys:
                return
        if (left_s := until - self.now()) > 0:  # also after a `Wait`, which a busy node answers at once
            yield Pause(pause_s=left_s)

    def _leave_stalled_node(self, unfinished_count: int) -> None:
        """Ask another node if no task has finished for a while. This one may be cut off from the others."""
        if unfinished_count == self._unfinished_count:
            if self.now() - self._progress_at < WAIT_SLICE_S:
                return
            self._conversation.leave(self._conversation.last_asked)
        self._unfinished_count, self._progress_at = unfinished_count, self.now()

    def _statuses(self, keys: Sequence[int], deadline: float) -> Steps[list[TaskStatus]]:
        """Fetch statuses with results, halving the request if the results do not fit in one message."""
        if not keys:
            return []
        timeout_s = max(deadline - self.now(), _STATUS_TIMEOUT_MIN_S)
        try:
            return (yield from self._conversation.status(keys, True, timeout_s))
        except Refused:
            if len(keys) == 1:
                raise
        half = len(keys) // 2
        first = yield from self._statuses(keys[:half], deadline)
        return first + (yield from self._statuses(keys[half:], deadline))

    def _outcome(self, status: TaskStatus) -> Steps[EndedTask]:
        """Turn the status of a finished task into its result or error."""
        result, error = status.result, error_instead_of_result(status)
        if error is None and status.is_result_gone:  # another node may still have the result
            try:
                result = yield from self._conversation.result(status.key, _RESULT_TIMEOUT_S)
            except (ResultGone, WaitTimeout) as failure:
                error = failure
        return EndedTask(key=status.key, state=status.state, result=None if error else result, error=error)


def _parts(keys: Iterable[int]) -> list[Runs]:
    """Split keys into run-length encoded parts, one per request."""
    ordered = sorted(set(keys))
    return [encode_ascending(ordered[at : at + COUNT_KEYS_MAX]) for at in range(0, len(ordered), COUNT_KEYS_MAX)]


def _sum(one: TaskCounts, other: TaskCounts) -> TaskCounts:
    return TaskCounts(**{each.name: getattr(one, each.name) + getattr(other, each.name) for each in fields(TaskCounts)})


def _only_finished(counts: TaskCounts) -> TaskCounts:
    return TaskCounts(done=counts.done, dead=counts.dead, cancelled=counts.cancelled, expired=counts.expired)


def _size(parts: Sequence[Runs]) -> int:
    return sum(sum(runs[1::2]) for runs in parts)


def _keys(parts: Sequence[Runs]) -> Iterator[int]:
    return (key for part in parts for run in decode_runs(part) for key in run)
