"""The client protocol, as generators that yield `Ask` and `Pause` steps and receive the responses.

The blocking and asyncio clients drive the same steps, so the protocol is implemented once and tested without a clock.
If a node is unavailable or silent (`rpc/liveness.py`), the next one is tried. After each full round of the nodes, the
steps pause with exponential backoff, until the caller's deadline.

The client reserves keys from the cluster in blocks, and *draws* one for each task before sending it. Repeating an
unanswered submit therefore does not create a second task.

If a task with an order key is refused, the client does not send the later ones with that order key, because they would
run before it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, islice
from typing import Any, TypeVar

from quorate.backoff import Backoff
from quorate.cluster.client.call_parts import indexes_that_fit, key_parts
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc import wire
from quorate.cluster.rpc.key_runs import decode_runs, encode_runs
from quorate.cluster.rpc.liveness import CALL_PATIENCE_S
from quorate.cluster.values.errors import (
    Exhausted,
    NobodyThere,
    QuorateError,
    Refused,
    ResultGone,
    ResultLost,
    TaskDead,
    Unavailable,
    WaitTimeout,
    WasCancelled,
)
from quorate.cluster.values.formats.lost_result import LOST_RESULT
from quorate.cluster.values.refusals import predecessor_refusal
from quorate.cluster.values.similar_tasks import keys_of, select
from quorate.cluster.values.task import Cancellation, CancelState, NewTask, Submitted, TaskState, TaskStatus
from quorate.executor.internal_api import ValueLost, lost_value
from quorate.node_probes import Fallback

ATTEMPT_S = 5.0  # timeout per node; longer than an election, so that a healthy node is not skipped
WAIT_SLICE_S = 5.0  # the longest that one Wait call blocks, as in the server
BUSY_PAUSE_S = 0.2  # pause after a node had too many waiting calls to block
# Submits wait while keys are being reserved, so the block size grows until one block lasts this long.
BLOCK_SHOULD_LAST_S = 1.0
SINGLE_TASKS_MAX = 16  # for a submit up to this size, the node may choose keys that are not consecutive
STARTING_S = 3.0  # how long a starting cluster may refuse connections
PAUSE = Backoff(0.05, 1.0)
RESULT_PAUSE_S = 0.05  # a node learns that a task has finished before it has read the result from Kafka
LAST_MOMENT_S = 0.6  # a node that cannot complete a call says why up to half a second before the deadline
RESULT_GRACE_S = 5.0  # the longest wait for the result of a task that has finished
KEYS_LISTED_MAX = 5  # keys shown in the message of `WaitTimeout`
LAST_ERROR_KEYS_MAX = 100  # tasks that `last_error` examines
LAST_ERROR_MIN_WAIT_S = 0.5  # after a shorter wait, `WaitTimeout` does not name the last error
LAST_ERROR_SEARCH_S = 3.0  # the longest that `last_error` may take


@dataclass(frozen=True, slots=True, kw_only=True)
class Ask:
    """A step that sends one request to one node. The client passes back the response, or throws the error."""

    address: str
    method: str
    request: Any
    timeout_s: float
    fallback: Fallback | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """A step that sleeps."""

    pause_s: float


Answer = TypeVar("Answer")
Steps = Generator[Ask | Pause, Any, Answer]  # returns an `Answer`


class Conversation:
    """One client's protocol state: the current node and the unused reserved keys. `clock` returns monotonic seconds.

    `failures` has the error of each address whose latest request failed.
    """

    def __init__(self, addresses: Sequence[str], *, keys_block: int, clock: Callable[[], float]) -> None:
        self.addresses = tuple(dict.fromkeys(addresses))
        self.last_asked = self.addresses[0]
        self.failures: dict[str, str] = {}
        self._current = self.addresses[0]  # the address to ask next
        self._has_had_response = False
        self._keys_block = keys_block
        self._reserved_at: float | None = None
        self._keys: deque[int] = deque()
        self.clock = clock

    def submit(
        self,
        tasks: Sequence[NewTask],
        timeout_s: float,
        on_keys_assigned: Callable[[Sequence[int]], None] | None = None,
        *,
        is_timeout_per_request: bool = False,
    ) -> Steps[list[Submitted]]:
        """Submit tasks and return their answers in order. Raises `Unavailable` or `Refused`.

        Tasks without a key get one first. A task that is answered with "unavailable" is retried until the deadline, and
        then returned with that code. A task that is answered with "resource-exhausted" is not retried. With
        `is_timeout_per_request`, the timeout starts again whenever all tasks of a request have their final answers.

        Normally the tasks are one caller's sequence. When one is refused, the later tasks with its order key fail too,
        unless they have already been answered.

        Only the submit batcher, which combines the concurrent submits of separate callers, passes `on_keys_assigned`.
        The callback receives the keys of all tasks before any is sent. Its presence also marks the tasks as
        independent, so that a refusal affects no other task.
        """
        deadline = self.clock() + timeout_s
        own_keys = keys_of(tasks)
        new_keys = iter((yield from self._draw(own_keys.count(0), deadline)))
        keys = [key or next(new_keys) for key in own_keys]
        if on_keys_assigned is not None:
            on_keys_assigned(keys)
        answers: list[Submitted | None] = [None] * len(tasks)
        pauses = 0
        pending = list(range(len(tasks)))  # the indexes of the tasks without a final answer

        def still_pending(done: set[int]) -> list[int]:
            """Return the indexes that remain to be sent, now that those in `done` have their final answers."""
            remaining = [index for index in pending if index not in done]
            if on_keys_assigned:  # separate callers, whose tasks do not depend on each other
                return remaining
            return _fail_successors(tasks, keys, answers, done, remaining)

        while pending:
            batch = indexes_that_fit(tasks, pending)
            request = wire.tasks_to_message(select(tasks, batch), [keys[index] for index in batch])
            try:
                address, response = yield from self._call("Submit", request, deadline)
            except Exhausted as error:
                for index in batch:
                    answers[index] = Submitted(
                        key=keys[index], error=str(error), code="resource-exhausted", retry_after_s=error.retry_after_s
                    )
                pending = still_pending(set(batch))
                continue
            except Refused as error:
                if on_keys_assigned is None:
                    error.answers = tuple(_completed(answers, keys, str(error), "invalid"))
                raise
            except Unavailable as error:  # the tasks may have been stored, so a retry must use the same keys
                for index in pending:
                    answers[index] = Submitted(key=keys[index], error=str(error), code="unavailable")
                break
            if len(response.tasks) != len(batch):
                raise Unavailable(
                    f"the node returned {len(response.tasks)} answers for {len(batch)} tasks: submit again"
                )
            repeat = set()
            for index, answer in zip(batch, map(wire.submitted_from_message, response.tasks), strict=True):
                answers[index] = answer
                if answer.code == "unavailable":
                    repeat.add(index)
            pending = still_pending(set(batch) - repeat)
            if is_timeout_per_request and not repeat:
                deadline = self.clock() + timeout_s
            if not repeat.isdisjoint(pending):  # some tasks are to be sent again
                # A node that is still writing them joins the next request to that write. Another would write them again.
                if not any(task.is_writing for task in response.tasks):
                    self.leave(address)  # before the deadline check, so that the next call does not start there
                # A request in the last moment would only replace the node's explanation with a timeout.
                if self.clock() + PAUSE.after(pauses) >= deadline - min(LAST_MOMENT_S, timeout_s / 3):
                    break
                yield Pause(pause_s=PAUSE.after(pauses))
                pauses += 1
        return _completed(answers, keys, "the deadline passed before the task was sent", "unavailable")

    def status(
        self, keys: Sequence[int], with_result: bool, timeout_s: float, *, describe: bool = False
    ) -> Steps[list[TaskStatus]]:
        """Return the status of each task in order, with its encoded result if asked. Each request gets `timeout_s`."""
        statuses: list[TaskStatus] = []
        for part in key_parts(keys):
            request = pb.StatusRequest(keys=part, with_result=with_result, with_description=describe)
            response = yield from self.call("Status", request, self.clock() + timeout_s)
            statuses += [wire.status_from_message(message) for message in response.tasks]
        return statuses

    def wait(self, keys: Sequence[int], timeout_s: float) -> Steps[None]:
        """Wait until all tasks have finished. Raises `WaitTimeout`, or `Unavailable` if no node responds."""
        yield from self._wait(keys, timeout_s, with_result=False)

    def _wait(self, keys: Sequence[int], timeout_s: float, *, with_result: bool) -> Steps[list[TaskStatus]]:
        """Return the statuses that the node has added to its answers."""
        deadline, statuses = self.clock() + timeout_s, list[TaskStatus]()
        unfinished = list(dict.fromkeys(keys))
        while unfinished:
            part = unfinished[: wire.TASKS_MAX]
            left_s = max(deadline - self.clock(), 0.0)
            request = pb.WaitRequest(keys=part, timeout_s=min(left_s, WAIT_SLICE_S), with_result=with_result)
            # The call may outlive the deadline a little: the node's answer is more informative than a timeout.
            sent_at = self.clock()
            address, response = yield from self._call("Wait", request, deadline + 1.0, WAIT_SLICE_S + 1.0)
            statuses += map(wire.status_from_message, response.tasks)
            if len(response.open_keys) == len(part):  # none of them has finished
                self.leave(address)  # this node may be cut off from the others, and not see tasks finish
            unfinished = list(response.open_keys) + unfinished[len(part) :]
            if response.open_keys and self.clock() - sent_at < request.timeout_s / 2:  # the node is too busy to block
                yield Pause(pause_s=min(BUSY_PAUSE_S, max(0.0, deadline - self.clock())))
            if unfinished and self.clock() >= deadline:
                listed_keys = ", ".join(str(key) for key in unfinished[:KEYS_LISTED_MAX])
                more = ", .." if len(unfinished) > KEYS_LISTED_MAX else ""
                failure = yield from self.last_error(unfinished, timeout_s)
                bound = "up to " if len(unfinished) > len(response.open_keys) else ""  # later parts were not checked
                raise WaitTimeout(
                    f"{bound}{len(unfinished)} of {len(set(keys))} tasks did not finish within {timeout_s:g} s (keys "
                    f"{listed_keys}{more}): wait again, or check their status{failure}"
                )
        return statuses

    def last_error(self, unfinished: Iterable[int], waited_s: float) -> Steps[str]:
        """Return a clause for `WaitTimeout` that names the last error of one of these tasks, or "" if none is known.

        It asks for counts, then statuses, then an explanation. Each request is sent only if the cheaper one before it
        shows that a task may have failed. The search takes no longer than the wait did, so that polling with a short
        timeout stays fast.
        """
        if waited_s < LAST_ERROR_MIN_WAIT_S:
            return ""
        deadline = self.clock() + min(waited_s, LAST_ERROR_SEARCH_S)
        keys = list(islice(unfinished, LAST_ERROR_KEYS_MAX))
        with suppress(QuorateError):
            counts = (yield from self.call("Count", pb.CountRequest(runs=encode_runs(keys)), deadline)).counts
            if not (counts.retrying or counts.running):
                return ""
            for one in (yield from self.status(keys, with_result=False, timeout_s=deadline - self.clock())):
                if one.state is TaskState.RETRYING or (one.state is TaskState.RUNNING and one.attempt > 1):
                    request = pb.ExplainRequest(key=one.key)
                    error = one.error or (yield from self.call("Explain", request, deadline)).error
                    return f"; task {one.key} has failed and is being retried, last error: {error}" if error else ""
        return ""

    def cancel(
        self, keys: Sequence[int], is_forced: bool, timeout_s: float, *, is_timeout_per_request: bool = False
    ) -> Steps[list[Cancellation]]:
        """Cancel tasks and return the answers in order. Raises `Unavailable`.

        `is_forced` kills the workers of tasks that do not stop. The answer `UNSURE` means that an unresponsive node may
        be running the task, so those tasks are retried until the deadline. `is_timeout_per_request` is as for `submit`.
        """
        deadline = self.clock() + timeout_s
        answers: dict[int, Cancellation] = {}
        for part in key_parts(list(dict.fromkeys(keys))):
            pauses = 0
            while part:
                request = pb.CancelRequest(keys=part, is_forced=is_forced)
                try:
                    address, response = yield from self._call("Cancel", request, deadline)
                except Unavailable:
                    if part[0] not in answers:
                        raise
                    break  # the cancellation is recorded, and its answer remains `UNSURE`
                answers |= {one.key: wire.cancellation_from_message(one) for one in response.tasks}
                part = [key for key in part if answers[key].state is CancelState.UNSURE]
                if part:
                    self.leave(address)
                elif is_timeout_per_request:
                    deadline = self.clock() + timeout_s
                if self.clock() + PAUSE.after(pauses) >= deadline:
                    break
                if part:
                    yield Pause(pause_s=PAUSE.after(pauses))
                    pauses += 1
        return [answers[key] for key in keys]

    def result(self, key: int, timeout_s: float) -> Steps[bytes]:
        """Wait for a task's encoded result. Raises `TaskDead`, `ResultGone`, `WaitTimeout` or `Unavailable`."""
        deadline = self.clock() + timeout_s
        statuses = yield from self._wait([key], timeout_s, with_result=True)
        # The task has finished, but its result may arrive a little later. Wait for it for the rest of the timeout, but
        # for at least one second and at most `RESULT_GRACE_S`.
        grace_end = max(deadline, self.clock() + 1.0)
        grace_end = min(grace_end, self.clock() + RESULT_GRACE_S)
        gone_count = 0  # how many answers said that the result has expired
        while True:
            # The request may use all of the caller's time, because it may first meet a node that has just died.
            statuses = statuses or (
                yield from self.status([key], True, max(max(deadline, grace_end) - self.clock(), 0.5))
            )
            status = statuses.pop()
            if (error := error_instead_of_result(status)) is not None:
                raise error
            if status.result is not None:
                return status.result
            gone_count += status.is_result_gone
            if gone_count == len(self.addresses):  # ask every node: one that started later may have fewer results
                raise ResultGone(
                    f"task {key} succeeded, but its result has expired: results are kept for the nodes' --result-ttl-s"
                )
            if self.clock() >= grace_end:
                raise WaitTimeout(f"task {key} has finished, but no node can return its result yet: try again")
            self.leave(self.last_asked)
            yield Pause(pause_s=RESULT_PAUSE_S)

    def forget_keys(self) -> None:
        """Discard the reserved keys, which belong to another process or cluster."""
        self._keys, self._reserved_at = deque(), None

    def draw(self, count: int, timeout_s: float) -> Steps[list[int]]:
        """Return `count` unused keys, reserving more if necessary."""
        return (yield from self._draw(count, self.clock() + timeout_s))

    def _draw(self, count: int, deadline: float) -> Steps[list[int]]:
        drawn: list[int] = []
        while len(drawn) < count:
            try:
                drawn.append(self._keys.popleft())  # atomic, so that threads never share a key
            except IndexError:
                new_keys = yield from self._reserve(count - len(drawn), count <= SINGLE_TASKS_MAX, deadline)
                missing = count - len(drawn)
                drawn += new_keys[:missing]
                self._keys.extend(new_keys[missing:])
        return drawn

    def _reserve(self, least: int, is_for_single_tasks: bool, deadline: float) -> Steps[Sequence[int]]:
        """Return a new block of keys. A client's first request may make it move to another node."""
        addresses = len(self.addresses) if self._reserved_at is None and not self.failures else 0
        count = min(max(least, self._next_block_size()), wire.KEYS_MAX)
        request = pb.ReserveRequest(count=count, is_for_single_tasks=is_for_single_tasks, addresses=addresses)
        response = yield from self.call("Reserve", request, deadline)
        if response.addresses_to_skip:
            for _ in range(response.addresses_to_skip % len(self.addresses)):
                self.leave(self._current)
            response = yield from self.call(
                "Reserve", pb.ReserveRequest(count=count, is_for_single_tasks=True), deadline
            )
        if response.runs:
            return list(chain.from_iterable(decode_runs(response.runs)))
        return range(response.first, response.first + response.count)

    def _next_block_size(self) -> int:
        """Return the size of the next key block, which doubles if the previous block lasted less than a second."""
        now = self.clock()
        is_fast = self._reserved_at is not None and now - self._reserved_at < BLOCK_SHOULD_LAST_S
        self._keys_block = min(self._keys_block * 2, wire.KEYS_MAX) if is_fast else self._keys_block
        self._reserved_at = now
        return self._keys_block

    def call(self, method: str, request: Any, deadline: float, *, attempt_s: float = ATTEMPT_S) -> Steps[Any]:
        """Return the first response from any node before `deadline`. Raises `Unavailable`, `Refused` or `Exhausted`.

        If no node has ever responded and no address can be connected to, the call fails after `STARTING_S`, because the
        addresses or credentials are wrong or the cluster is not running.
        """
        _, response = yield from self._call(method, request, deadline, attempt_s)
        return response

    def _call(self, method: str, request: Any, deadline: float, attempt_s: float = ATTEMPT_S) -> Steps[tuple[str, Any]]:
        """Like `call`, but also return the address that responded."""
        pauses, started_at = 0, self.clock()
        errors: dict[str, Unavailable] = {}  # by address
        untried = set(self.addresses)  # in this round
        while True:
            address = self.last_asked = self._current
            left_s = max(deadline - self.clock(), 0.01)
            try:
                response = yield from self.ask_node(address, method, request, min(left_s, attempt_s), CALL_PATIENCE_S)
                self._has_had_response = True
                return address, response
            except Unavailable as error:
                # A request that had little time, or that ended at the deadline, has probably failed only for that
                # reason. An earlier error then says more.
                if not errors or (left_s > LAST_MOMENT_S and self.clock() < deadline):
                    errors[address] = error
            self.leave(address)
            is_unreachable = (
                not self._has_had_response
                and all(isinstance(errors.get(each), NobodyThere) for each in self.addresses)
                and self.clock() - started_at >= STARTING_S
            )
            if is_unreachable or self.clock() >= deadline:
                causes = "; ".join(dict.fromkeys(map(str, errors.values())))
                raise Unavailable(
                    f"no node is available: check the addresses, or start the nodes; last error: {causes}"
                ) from None
            untried.discard(address)
            if self._current not in untried:
                yield Pause(pause_s=max(min(PAUSE.after(pauses), deadline - self.clock()), 0.0))
                pauses, untried = pauses + 1, set(self.addresses)

    def ask_node(self, address: str, method: str, request: Any, timeout_s: float, patience_s: float) -> Steps[Any]:
        """Send one request to one node. `patience_s` is as for `Fallback`."""
        fallback = None if self.addresses == (address,) else Fallback(self.addresses, patience_s)
        try:
            response = yield Ask(
                address=address, method=method, request=request, timeout_s=timeout_s, fallback=fallback
            )
        except Unavailable as error:
            if address in self.addresses:
                self.failures[address] = str(error)
            raise
        self.failures.pop(address, None)
        return response

    def leave(self, address: str) -> None:
        """Use the node after `address`, unless a concurrent call has already left that address."""
        if self._current == address:
            self._current = self.addresses[(self.addresses.index(address) + 1) % len(self.addresses)]


def _completed(answers: Sequence[Submitted | None], keys: Sequence[int], error: str, code: str) -> list[Submitted]:
    """Return the answers, with this error for each task that has none."""
    return [answer or Submitted(key=key, error=error, code=code) for answer, key in zip(answers, keys, strict=True)]


def _fail_successors(
    tasks: Sequence[NewTask], keys: Sequence[int], answers: list[Submitted | None], done: set[int], indexes: list[int]
) -> list[int]:
    """Fail each pending task that comes after a refused task with the same order key, and return the other indexes.

    `tasks`, `keys` and `answers` are parallel lists, and the failures are written to `answers`. `done` has the indexes
    of the tasks that have just received their final answer, and `indexes` has those of the pending tasks.
    """
    refused: dict[str, tuple[int, Submitted]] = {}  # by order key: the index and answer of its first refused task
    for index in sorted(done):
        if (answer := answers[index]) is not None and answer.error is not None and tasks[index].order_key:
            refused.setdefault(tasks[index].order_key, (index, answer))
    if not refused:
        return indexes
    remaining = []
    for index in indexes:
        first, refusal = refused.get(tasks[index].order_key, (index, None))
        if refusal is not None and first < index:
            answers[index] = predecessor_refusal(keys[index], refusal.code, refusal.retry_after_s)
        else:
            remaining.append(index)
    return remaining


def error_instead_of_result(status: TaskStatus) -> QuorateError | None:
    """Return the error for a task that did not succeed, or whose stored result is only the reason why it has none."""
    key = status.key
    match status.state:
        case TaskState.DEAD:
            text = status.full_error or f"task {key} failed permanently and is in the dead-letter queue"
            return TaskDead(text, status.error_classes)
        case TaskState.CANCELLED:
            return WasCancelled(status.error or f"task {key} was cancelled or purged")
        case TaskState.EXPIRED:
            return TaskDead(f"task {key} expired before it could start")
    if status.result is None or (why := lost_value(status.result)) is None:
        return None
    text = f"task {key} succeeded, but its result is not available: {why}"
    if status.result == LOST_RESULT:
        return ResultLost(text)
    error = ResultGone(text)
    error.__cause__ = ValueLost(why)
    return error
