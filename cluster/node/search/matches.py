"""Collects one page of the tasks that match a query, from task records, dead-letter records and history blocks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import astuple, replace

from quorate.cluster.node.dead_letters.dead_search import decode_task
from quorate.cluster.node.dependencies.links import DEAD, RETRY_LINK_MS, Outcomes, linked_key
from quorate.cluster.node.descriptions import describe, describe_dead, describe_run
from quorate.cluster.node.history.history_search import LATE_MS
from quorate.cluster.node.queues.unfinished_pages import state_until_due
from quorate.cluster.node.retries.retry_record import history_of, last_traceback
from quorate.cluster.node.search.batch_texts import described_arguments, envelopes_in
from quorate.cluster.node.task_status.claim_status import STATES
from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.formats.envelope import KEY_MAX, Envelope, encode_key
from quorate.cluster.values.formats.history_block import NOT_FINAL, EndedRun, HistoryBlock, decode_block
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.task import TaskDescription, TaskState
from quorate.cluster.values.views import FoundTask, SearchPage, TaskQuery

PAGE_TASKS_MAX = 500
TERMS_MAX = 20
QUERY_CHARACTERS_MAX = 4000
FINISHED = (TaskState.DONE, TaskState.DEAD, TaskState.CANCELLED, TaskState.EXPIRED)
UNFINISHED = (TaskState.WAITING, TaskState.DELAYED, TaskState.RUNNING, TaskState.RETRYING, TaskState.IN_DOUBT)
_STATE_NAMES = [state.value for state in (*UNFINISHED, *FINISHED)]


def _comparable(text: str) -> str:
    return text.lower().replace("\\", "")


def _unescaped_parts(word: str) -> list[str]:
    """Return the parts of a word between the characters that the description of a string may escape, as `repr` does."""
    return "".join(each if each.isprintable() and each not in "\\'" else "\n" for each in word).split("\n")


def _is_key(word: str, keys: Sequence[bytes]) -> bool:
    return word.isascii() and word.isdigit() and int(word) <= KEY_MAX and encode_key(int(word)) in keys


class Matches:
    """One page. Raises `Refused` for an invalid query. `state_of` returns the state of an unfinished task.

    Attributes:
        back_to_ms: How far back the history has been searched.
        left_out: The runs that the searched blocks have counted but not recorded.
    """

    def __init__(
        self, query: TaskQuery, limit: int, ledger: Outcomes, state_of: Callable[[int], TaskState], now_ms: int
    ) -> None:
        if query.state not in ("", *_STATE_NAMES):
            raise Refused(f"unknown state {query.state[:20]!r}: use one of {', '.join(_STATE_NAMES)}")
        if len(query.words) + len(query.tags) > TERMS_MAX or len(str(astuple(query))) > QUERY_CHARACTERS_MAX:
            raise Refused(
                f"the search is too long: use at most {TERMS_MAX} terms and {QUERY_CHARACTERS_MAX} characters"
            )
        self._query = query
        self._limit = max(1, limit)
        self._ledger = ledger
        self._state_of = state_of
        self._now_ms = now_ms
        self._words = [(_comparable(word), _comparable(repr(word)[1:-1])) for word in query.words]
        self._error = query.error.lower()
        self._tasks: dict[int, FoundTask] = {}
        self.back_to_ms = 0
        self.left_out = 0

    def __len__(self) -> int:
        return len(self._tasks)

    @property
    def is_full(self) -> bool:
        return len(self._tasks) >= self._limit

    def wants(self, states: Iterable[TaskState]) -> bool:
        """Return whether a task in one of these states can match."""
        return not self._query.state or TaskState(self._query.state) in states

    def is_too_old(self, record: StoredRecord) -> bool:
        """Return whether a record of the history or the dead-letter queue, and all before it, predate the query."""
        return record.stored_ms < self._query.since_ms - LATE_MS

    def page(self, cursor: str, *, is_kept: bool) -> SearchPage:
        """Return the unfinished tasks and then the others, each newest first."""
        tasks = sorted(
            self._tasks.values(),
            key=lambda task: (task.state not in FINISHED, task.ended_ms or task.description.submitted_ms, task.key),
            reverse=True,
        )
        return SearchPage(
            tasks=tuple(tasks), cursor=cursor, back_to_ms=self.back_to_ms, left_out=self.left_out, is_kept=is_kept
        )

    def may_match_any(self, keys: Sequence[bytes], values: Sequence[bytes]) -> bool:
        """Return whether a batch of task records or delayed records has every text of the query somewhere."""
        query, data = self._query, b"".join(values)
        stored = _comparable(data.decode(errors="replace")).casefold()
        texts = (*query.tags, query.alias, query.error, query.handler, query.tenant)
        if not all(_comparable(text).casefold() in stored for text in texts):
            return False
        # Numbers are stored in binary, so they appear only in the descriptions.
        missing = [forms for forms in self._words if forms[0].casefold() not in stored and not _is_key(forms[0], keys)]
        described = _comparable("\n".join(described_arguments(envelopes_in(values)))) if missing else ""
        return all(word in described or escaped in described for word, escaped in missing)

    def add_unfinished(self, key: int, envelope: Envelope, priority: str, due_ms: int = 0) -> None:
        """Examine the record of a task that has no outcome."""
        task = describe(envelope, priority)
        errors = [*(one.error for one in history_of(envelope)), last_traceback(envelope)] if envelope.after else ()
        if self._is_match(key, task, "\n".join(errors)):
            state = self._state_of(key)
            if due_ms > self._now_ms and state not in (TaskState.RUNNING, TaskState.IN_DOUBT):
                self._add(
                    FoundTask(key=key, state=TaskState(state_until_due(envelope)), description=task, due_ms=due_ms)
                )
            else:
                self._add(FoundTask(key=key, state=state, description=task))

    def add_dead(self, record: StoredRecord) -> None:
        """Examine a record of the dead-letter topic. Tasks that were retried or discarded count too."""
        if isinstance(dead := decode_dead(record.value), DeadRecord) and record.stored_ms >= self._query.since_ms:
            key, envelope = decode_task(record.key, dead)
            if envelope is not None and self._ledger.outcome(key) in DEAD:
                task, errors = describe_dead(envelope, dead), [dead.reason, *(one.error for one in dead.attempts)]
                if self._is_match(key, task, "\n".join(errors)):
                    self._add_with_current_state(key, task, record.stored_ms)

    def add_block(self, record: StoredRecord, rows: int | None) -> int:
        """Examine a block of the history backward, or only its first `rows` runs. Return how many are left."""
        with suppress(RecordError):
            block = decode_block(record.value)
            runs = block.runs()[:rows] if self._may_match(block) else []
            self.back_to_ms = min(self.back_to_ms or block.first_ms, block.first_ms)
            for at in range(len(runs) - 1, -1, -1):
                if self.is_full:
                    self.back_to_ms = runs[at + 1].ended_ms if at + 1 < len(runs) else block.last_ms
                    return at + 1
                if self._is_match(runs[at].key, runs[at], runs[at].error):
                    self._add_run(runs[at])
            self.left_out += block.left_out
        return 0

    def _add_run(self, run: EndedRun) -> None:
        """Add a matching run, unless another record describes its task and matches as well."""
        is_dead_letter = run.state in DEAD and run.ended_ms > self._now_ms - RETRY_LINK_MS
        is_earlier_run = run.state in NOT_FINAL and self._is_match(run.key, run, "")
        if run.ended_ms >= self._query.since_ms and not is_dead_letter and not is_earlier_run:
            task = replace(describe_run(run), error=run.error or None)
            self._add_with_current_state(run.key, task, 0 if run.state in NOT_FINAL else run.ended_ms)

    def _add_with_current_state(self, key: int, task: TaskDescription, ended_ms: int) -> None:
        outcome = self._ledger.outcome(key)
        state = self._state_of(key) if outcome is None else STATES.get(outcome, TaskState.DEAD)
        retried_as = linked_key(key, self._ledger) if state is TaskState.DEAD else 0
        ended_ms = ended_ms if state in FINISHED else 0
        self._add(FoundTask(key=key, state=state, description=task, ended_ms=ended_ms, retried_as=retried_as))

    def _add(self, task: FoundTask) -> None:
        if self.wants([task.state]):
            self._tasks.setdefault(task.key, task)

    def _may_match(self, block: HistoryBlock) -> bool:
        """Return whether a block has every text of the query somewhere. This is much faster than decoding its runs."""
        query = self._query
        keys = range(block.key_min, block.key_max + 1)
        words = [word.lower() for word in query.words if not (word.isascii() and word.isdigit() and int(word) in keys)]
        words = [part for word in words for part in _unescaped_parts(word)]
        texts = [*words, *query.tags, query.alias, query.error, query.handler, query.tenant]
        return block.last_ms >= query.since_ms and block.mentions(list(filter(None, texts)), query.parent)

    def _is_match(self, key: int, task: TaskDescription | EndedRun, error: str) -> bool:
        query = self._query
        if self._words:
            text = "\n".join((task.arguments_text, task.alias or "", error, task.handler, task.tenant, *task.tags))
            text = _comparable(text)
            for word, escaped in self._words:
                if word not in text and escaped not in text and word != str(key):
                    return False
        return (
            query.parent in (0, task.parent)
            and query.alias in ("", task.alias)
            and query.tenant in ("", task.tenant)
            and all(tag in task.tags for tag in query.tags)
            and query.handler in ("", task.handler, task.handler.partition("@")[0])
            and (not query.until_ms or task.submitted_ms < query.until_ms)
            and self._error in error.lower()
        )
