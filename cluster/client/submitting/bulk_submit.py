"""Submits a list of tasks in parts, and keeps the answers for the stored parts if a later one fails."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quorate.cluster.client.call_parts import submit_parts
from quorate.cluster.client.conversation import Conversation, Steps
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.similar_tasks import keys_of
from quorate.cluster.values.task import NewTask, Submitted


class BulkSubmit:
    """One call of `submit_tasks`. The caller runs `submit` for each of `parts`, a few at a time and on any threads.

    `timeout_s` limits the whole call. If it is None, the call may take any time as long as it makes progress: each
    request gets `request_timeout_s`. Once a part has run out of time or was refused, no further parts are sent.
    """

    def __init__(
        self, conversation: Conversation, tasks: Sequence[NewTask], timeout_s: float | None, request_timeout_s: float
    ) -> None:
        self.parts = submit_parts(tasks)
        self._conversation = conversation
        self._request_timeout_s = request_timeout_s
        self._deadline = None if timeout_s is None else conversation.clock() + timeout_s
        self._failure: Refused | Unavailable | None = None
        self._has_sent = False

    def submit(self, part: Sequence[NewTask]) -> Steps[list[Submitted]]:
        """Return the answers for one part."""
        if self._failure is not None:
            return _failed(part, f"the task was not sent, because an earlier one failed: {self._failure}")
        deadline = self._deadline
        timeout_s = self._request_timeout_s if deadline is None else max(0.0, deadline - self._conversation.clock())
        try:
            answers = yield from self._conversation.submit(part, timeout_s, is_timeout_per_request=deadline is None)
        except Refused as error:
            self._failure = error
            return list(error.answers) or _failed(part, str(error), "invalid")
        except Unavailable as error:
            self._failure = self._failure or error
            return _failed(part, str(error))
        self._has_sent = True
        if late := next((answer for answer in answers if answer.code == "unavailable"), None):
            self._failure = self._failure or Unavailable(late.error or "")
        return answers

    def join(self, answers_by_part: Iterable[Sequence[Submitted]]) -> list[Submitted]:
        """Return the answers of all parts.

        Raises `Refused`, with the answers, if a request was refused, and `Unavailable` if no keys could be reserved.
        """
        answers = [answer for part in answers_by_part for answer in part]
        if isinstance(self._failure, Refused):
            self._failure.answers = tuple(answers)
            raise self._failure
        if self._failure is not None and not self._has_sent:
            raise self._failure
        return answers


def _failed(tasks: Sequence[NewTask], error: str, code: str = "unavailable") -> list[Submitted]:
    return [Submitted(key=key, error=error, code=code) for key in keys_of(tasks)]
