"""The client's side of reading a task's log: the steps for one page after another.

The cursor is all the state there is, so any node can continue where another has stopped.
"""

from __future__ import annotations

import math

from quorate.cluster.client.conversation import BUSY_PAUSE_S, Conversation, Pause, Steps
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.mirror import read
from quorate.cluster.values.errors import Refused, WaitTimeout
from quorate.cluster.values.views import LogPage

WAIT_S = 4.0  # for new entries, in one request
ATTEMPT_S = 10.0  # for that wait, and for reading from Kafka


class LogFollower:
    """Reads from the cursor `after` until the log is complete, or without `follow` until it is current.

    `request_s` is how long the nodes may be unavailable, and `timeout_s` limits the whole reading.
    """

    def __init__(
        self, conversation: Conversation, key: int, after: str, follow: bool, request_s: float, timeout_s: float | None
    ) -> None:
        self.is_over = False
        self._conversation = conversation
        self._key = key
        self._cursor = after
        self._follow = follow
        self._request_s = request_s
        self._timeout_s = math.inf if timeout_s is None else timeout_s
        self._deadline = conversation.clock() + self._timeout_s
        self._is_first = True
        self._pause_until_s = -math.inf

    def next_page(self) -> Steps[LogPage]:
        """Return the next page, which may be empty. Raises `WaitTimeout`, `Refused` or `Unavailable`."""
        clock = self._conversation.clock
        if (pause_s := min(self._pause_until_s, self._deadline) - clock()) > 0:
            yield Pause(pause_s=pause_s)
        if (left_s := self._deadline - (asked_s := clock())) <= 0 and not self._is_first:
            raise WaitTimeout(f"the log of task {self._key} has not ended within {self._timeout_s:g} s")
        wait_s = min(WAIT_S, left_s) if self._follow and not self._is_first else 0.0
        page = yield from self._ask(pb.LogRequest(key=self._key, after=self._cursor, wait_s=wait_s))
        if wait_s and page.cursor == self._cursor:  # a node with too many waiting calls answers at once
            self._pause_until_s = asked_s + BUSY_PAUSE_S
        self._cursor, self._is_first = page.cursor, False
        self.is_over = page.is_complete or (page.is_current and not self._follow)
        return page

    def _ask(self, request: pb.LogRequest) -> Steps[LogPage]:
        """Ask any node. One of version 0.7 refuses the call, so a refusal counts only if the others repeat it."""
        conversation, refusals = self._conversation, 0
        deadline = conversation.clock() + request.wait_s * 2 + self._request_s
        while True:
            try:
                return read(LogPage, (yield from conversation.call("Log", request, deadline, attempt_s=ATTEMPT_S)))
            except Refused:
                if (refusals := refusals + 1) >= len(conversation.addresses):
                    raise
                conversation.leave(conversation.last_asked)
