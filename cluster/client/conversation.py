"""What a client says to which node, as generators: they yield `Ask` and `Pause` and are sent the answers.

The blocking and the asyncio client drive the same steps, so that retry, rotation and key blocks exist
once and are tested without a clock. A node that does not answer, or says that it cannot tell, is left for the next one; after a full
round the steps pause, longer each round, until the caller's deadline. Keys are drawn before a task is
sent: repeating an unanswered submit is then the same task.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from quorate.cluster.client.call_parts import fitting, key_parts
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc import wire
from quorate.cluster.values.errors import (
    Exhausted,
    NobodyThere,
    ResultGone,
    TaskDead,
    Unavailable,
    WaitTimeout,
    WasCancelled,
)
from quorate.cluster.values.task import Cancellation, CancelState, NewTask, Submitted, TaskState, TaskStatus
from quorate.executor.errors import ValueLost
from quorate.executor.payload import lost_value

ATTEMPT_S = 5.0  # one node's chance to answer; longer than an election, so a healthy node is not left in vain
WAIT_SLICE_S = 5.0  # as in the server
WAIT_AGAIN_S = 0.2  # at a node where others wait already
BLOCK_SHOULD_LAST_S = 1.0  # all submits of a client wait while one draws keys
STARTING_S = 3.0  # so long a cluster that is being started may be away
PAUSE_FIRST_S = 0.05
PAUSE_MAX_S = 1.0
RESULT_PAUSE_S = 0.05  # the mark is replicated faster than the result is read back from Kafka
RESULT_GRACE_S = 5.0
KEYS_NAMED_MAX = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Ask:
    address: str
    method: str
    request: Any
    timeout_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    pause_s: float


Answer = TypeVar("Answer")
Steps = Generator[Ask | Pause, Any, Answer]  # what they come to


class Conversation:
    """One client's memory: which node answered last, and the keys drawn but not used. `clock` is monotonic
    seconds.
    """

    def __init__(self, addresses: Sequence[str], *, keys_block: int, clock: Callable[[], float]) -> None:
        self.addresses = tuple(addresses)
        self._current = 0
        self._has_met_a_node = False
        self._keys_block = keys_block
        self._keys_drawn_s: float | None = None
        self._keys: deque[int] = deque()
        self.clock = clock

    def submit(
        self, tasks: Sequence[NewTask], timeout_s: float, told: Callable[[Sequence[int]], None] | None = None
    ) -> Steps[list[Submitted]]:
        """Answers in the given order; tasks without a key get one first, and `told` hears all keys. Answers with code
        "unavailable" are repeated until the deadline, then left in the list; those with "resource-exhausted"
        are left at once. Raises `Unavailable`, `Refused`.
        """
        deadline = self.clock() + timeout_s
        fresh = iter((yield from self._draw(sum(not task.key for task in tasks), deadline)))
        keys = [task.key or next(fresh) for task in tasks]
        if told is not None:
            told(keys)
        answers: list[Submitted | None] = [None] * len(tasks)
        pause_s = PAUSE_FIRST_S
        open_places = list(range(len(tasks)))
        while open_places:
            batch = fitting(tasks, open_places)
            request = wire.tasks_to_message((tasks[place] for place in batch), (keys[place] for place in batch))
            try:
                response = yield from self.call("Submit", request, deadline)
            except Exhausted as error:
                for place in batch:
                    answers[place] = Submitted(
                        key=keys[place], error=str(error), code="resource-exhausted", retry_after_s=error.retry_after_s
                    )
                done = set(batch)
                open_places = [place for place in open_places if place not in done]
                continue
            except Unavailable as error:  # they may be stored: to submit them again the caller needs their keys
                for place in open_places:
                    answers[place] = Submitted(key=keys[place], error=str(error), code="unavailable")
                break
            if len(response.tasks) != len(batch):
                raise Unavailable(
                    f"the node returned {len(response.tasks)} answers for {len(batch)} tasks: submit again"
                )
            for place, message in zip(batch, response.tasks, strict=True):
                answers[place] = wire.submitted_from_message(message)
            repeat = {place for place, task in zip(batch, response.tasks, strict=True) if task.code == "unavailable"}
            done = set(batch) - repeat
            open_places = [place for place in open_places if place not in done]
            if repeat:
                self._rotate()  # first: a node may take all the time for its "no", and the next call must not begin there
                if self.clock() + pause_s >= deadline:
                    break
                yield Pause(pause_s=pause_s)
                pause_s = min(pause_s * 2, PAUSE_MAX_S)
        return [
            answer or Submitted(key=key, error="the deadline passed before the task was sent", code="unavailable")
            for answer, key in zip(answers, keys, strict=True)
        ]

    def status(self, keys: Sequence[int], with_result: bool, timeout_s: float) -> Steps[list[TaskStatus]]:
        deadline = self.clock() + timeout_s
        statuses: list[TaskStatus] = []
        for part in key_parts(keys):
            request = pb.StatusRequest(keys=part, with_result=with_result)
            response = yield from self.call("Status", request, deadline)
            statuses += [wire.status_from_message(message) for message in response.tasks]
        return statuses

    def wait(self, keys: Sequence[int], timeout_s: float) -> Steps[None]:
        """Ends when all are executed. Raises `WaitTimeout`, or `Unavailable` when no node could be asked."""
        deadline = self.clock() + timeout_s
        still_open = list(dict.fromkeys(keys))
        while still_open:
            part = still_open[: wire.TASKS_MAX]
            left_s = max(deadline - self.clock(), 0.0)
            request = pb.WaitRequest(keys=part, timeout_s=min(left_s, WAIT_SLICE_S))
            # The call may outlive the deadline a little: the node's answer says more than our time-out.
            asked = self.clock()
            response = yield from self.call("Wait", request, deadline + 1.0, attempt_s=WAIT_SLICE_S + 1.0)
            if len(response.open_keys) == len(part):
                self._rotate()  # a node that is cut off hears of no end
            still_open = list(response.open_keys) + still_open[len(part) :]
            if response.open_keys and self.clock() - asked < request.timeout_s / 2:  # too many wait there
                yield Pause(pause_s=min(WAIT_AGAIN_S, max(0.0, deadline - self.clock())))
            if still_open and self.clock() >= deadline:
                named = ", ".join(str(key) for key in still_open[:KEYS_NAMED_MAX])
                more = ", .." if len(still_open) > KEYS_NAMED_MAX else ""
                raise WaitTimeout(
                    f"{len(still_open)} of {len(set(keys))} tasks did not finish within {timeout_s:g} s (keys "
                    f"{named}{more}): wait again, or check their status"
                )

    def cancel(self, keys: Sequence[int], is_forced: bool, timeout_s: float) -> Steps[list[Cancellation]]:
        """In the given order. What a node is not sure of is asked again until the deadline. Raises `Unavailable`."""
        deadline = self.clock() + timeout_s
        answers: dict[int, Cancellation] = {}
        for part in key_parts(list(dict.fromkeys(keys))):
            pause_s = PAUSE_FIRST_S
            while part:
                request = pb.CancelRequest(keys=part, is_forced=is_forced)
                response = yield from self.call("Cancel", request, deadline)
                answers |= {one.key: wire.cancellation_from_message(one) for one in response.tasks}
                part = [key for key in part if answers[key].state is CancelState.UNSURE]
                if part:
                    self._rotate()
                if self.clock() + pause_s >= deadline:
                    break
                if part:
                    yield Pause(pause_s=pause_s)
                    pause_s = min(pause_s * 2, PAUSE_MAX_S)
        return [answers[key] for key in keys]

    def result(self, key: int, timeout_s: float) -> Steps[bytes]:
        """The encoded value. Raises `TaskDead`, `ResultGone`, `WaitTimeout`, `Unavailable`."""
        deadline = self.clock() + timeout_s
        yield from self.wait([key], timeout_s)
        grace_end = max(deadline, self.clock() + 1.0)
        grace_end = min(grace_end, self.clock() + RESULT_GRACE_S)
        gone = 0
        while True:
            (status,) = yield from self.status([key], True, max(grace_end - self.clock(), 0.5))
            if status.state is TaskState.DEAD:
                error = status.error or f"task {key} failed permanently and is in the dead-letter queue"
                raise TaskDead(error, status.error_classes)
            if status.state is TaskState.CANCELLED:
                raise WasCancelled(f"task {key} was cancelled or purged")
            if status.state is TaskState.EXPIRED:
                raise TaskDead(f"task {key} expired before it could start")
            if status.result is not None:
                if (why := lost_value(status.result)) is not None:
                    raise ResultGone(f"task {key} succeeded, but its result is not available: {why}") from ValueLost(
                        why
                    )
                return status.result
            gone += status.is_result_gone
            if gone == len(self.addresses):  # a node that was started later knows less than another
                raise ResultGone(
                    f"task {key} succeeded, but its result has expired: results are kept for the nodes' --result-ttl-s"
                )
            if self.clock() >= grace_end:
                raise WaitTimeout(f"task {key} has finished, but no node can return its result yet: try again")
            self._rotate()
            yield Pause(pause_s=RESULT_PAUSE_S)

    def forget_keys(self) -> None:
        """Those that were drawn belong to another process now."""
        self._keys = deque()

    def draw(self, count: int, timeout_s: float) -> Steps[list[int]]:
        """So many fresh keys."""
        return (yield from self._draw(count, self.clock() + timeout_s))

    def _draw(self, count: int, deadline: float) -> Steps[list[int]]:
        drawn: list[int] = []
        while len(drawn) < count:
            try:
                drawn.append(self._keys.popleft())  # atomic, so that threads never share a key
            except IndexError:
                wanted = min(max(count - len(drawn), self._block_of_now()), wire.KEYS_MAX)
                response = yield from self.call("Reserve", pb.ReserveRequest(count=wanted), deadline)
                fresh = range(response.first, response.first + response.count)
                missing = count - len(drawn)
                drawn += fresh[:missing]
                self._keys.extend(fresh[missing:])
        return drawn

    def _block_of_now(self) -> int:
        """A block that is used up within a second was too small: the next is twice as large. What is left at the end is never used."""
        now = self.clock()
        is_fast = self._keys_drawn_s is not None and now - self._keys_drawn_s < BLOCK_SHOULD_LAST_S
        self._keys_block = min(self._keys_block * 2, wire.KEYS_MAX) if is_fast else self._keys_block
        self._keys_drawn_s = now
        return self._keys_block

    def call(self, method: str, request: Any, deadline: float, *, attempt_s: float = ATTEMPT_S) -> Steps[Any]:
        """The answer of the first node that gives one before `deadline`. Raises `Unavailable`, `Refused`, `Exhausted`.

        Where no node ever answered and nobody listens, the addresses are wrong or nothing runs: that is said sooner.
        """
        pause_s, failures, nobody, began = PAUSE_FIRST_S, 0, 0, self.clock()
        last: Unavailable | None = None
        while True:
            address = self.addresses[self._current % len(self.addresses)]
            left_s = max(deadline - self.clock(), 0.01)
            try:
                answer = yield Ask(address=address, method=method, request=request, timeout_s=min(left_s, attempt_s))
                self._has_met_a_node = True
                return answer
            except Unavailable as error:
                nobody += isinstance(error, NobodyThere)
                if last is None or self.clock() < deadline:  # one that our deadline cut off says nothing
                    last = error
            self._rotate()
            failures += 1
            is_in_vain = nobody == failures and not self._has_met_a_node and self.clock() - began >= STARTING_S
            if is_in_vain or self.clock() >= deadline:
                raise Unavailable(
                    f"no node is available: check the addresses, or start the nodes; last error: {last}"
                ) from None
            if failures % len(self.addresses) == 0:
                yield Pause(pause_s=max(min(pause_s, deadline - self.clock()), 0.0))
                pause_s = min(pause_s * 2, PAUSE_MAX_S)

    def _rotate(self) -> None:
        self._current = (self._current + 1) % len(self.addresses)
