"""Submits a file of tasks so that an interrupted submit can be resumed without creating duplicates.

A client can reserve keys in advance, and the cluster treats two submits with the same key as one task. Resuming is
therefore safe as long as each line of the file keeps its key.

The keys are stored in a journal next to the file: `tasks.jsonl.quorate` for `tasks.jsonl`. The journal starts with the
file's digest, and a "cluster" record with the identity of the only cluster in which its keys mean anything.
The tasks are then sent in batches, each identified by the index of its first task:

1. Keys are reserved for the batch, and synced to the journal in a "drawn" record.
2. The batch is submitted.
3. An "acknowledged" record is appended. It lists the lines that created no task, under "refused" or "bound".
   "debounced" pairs the reserved key of each debounced line with the key of the task that covers it.

A later run skips the acknowledged batches, and sends an interrupted batch again with the keys from the journal.
Standard input and pipes have no journal, and so cannot be resumed.

"Bound" is the cluster's word for a duplicate: the line's idempotency key (`unique`) already belongs to another task.
"""

from __future__ import annotations

import hashlib
import json
import os
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO, Any

from quorate.cluster.cli.submitting.json_input import read_records
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.json_tasks import FIELDS, task_from_json
from quorate.cluster.client.submitting.new_tasks import call_task
from quorate.cluster.client.submitting.submit_errors import error_of
from quorate.cluster.client.submitting.unique_scope import ScopedBatch
from quorate.cluster.values.dependencies import why_not_after
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.refusals import predecessor_refusal, refuse_names, refuse_options
from quorate.cluster.values.task import NewTask, Submitted
from quorate.executor.internal_api import UnreadableFile, decode_text, read_file

BATCH_TASKS = 500  # about 0.1 s per batch: frequent progress updates, but few Raft round trips
RETRYABLE_CODES = ("unavailable", "resource-exhausted")
REPORTED_LINES_MAX = 1000  # duplicate or refused lines in the report; the journal has all of them
CANNOT_RESUME = "a stream cannot be resumed, and submitting it again repeats the stored tasks that have no unique value"
STANDARD_INPUT = ("-", "/dev/stdin")
# The text options for which an export may have an integer
IDENTIFIERS = ("unique", "unique_scope", "tenant", "order_key", "debounce_key", "kind", "alias")


@dataclass(slots=True, kw_only=True)
class Totals:
    """The counts for the final report.

    `duplicate_lines` holds (line number, key of the existing task), and `refused_lines` holds (line number, error).
    Each list is limited to `REPORTED_LINES_MAX` entries, but the counts are complete.
    """

    submitted: int = 0
    submitted_earlier: int = 0
    duplicate_count: int = 0
    refused_count: int = 0
    duplicate_lines: list[tuple[int, int]] = field(default_factory=list)
    refused_lines: list[tuple[int, str]] = field(default_factory=list)


def submitted_keys(path: Path, client: Client) -> list[int]:
    """Return all keys that the client's cluster has reserved for this file, in order. Raises `SettingsError`, `Refused`.

    The keys of refused lines, and of lines whose unique value was taken, belong to no task. The keys of debounced lines
    are replaced by that of their shared task.
    """
    journal_path = _journal_path(path)
    try:
        lines = journal_path.read_text(encoding="utf-8").split("\n")[:-1]
        records = list(map(json.loads, lines))
        drawn = [record for record in records if "drawn" in record]
        covering = {reserved: key for record in records for reserved, key in record.get("debounced", ())}
        keys = (key for record in sorted(drawn, key=lambda one: one["drawn"]) for key in record["keys"])
        submitted = list(dict.fromkeys(covering.get(key, key) for key in keys))
        recorded = next((record["cluster"] for record in reversed(records) if "cluster" in record), "")
    except FileNotFoundError:
        raise SettingsError(
            f"{journal_path} does not exist, so there is no record of tasks submitted from {path}"
        ) from None
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise SettingsError(f"{journal_path} cannot be read: {error}") from None
    if submitted:
        _require_cluster(
            journal_path, recorded, _cluster_id(client), "use the addresses of the cluster that has its tasks"
        )
    return submitted


def _cluster_id(client: Client) -> str:
    """Return the cluster's identity, or "" if its nodes run 0.7.0, which does not report it."""

    def reported() -> str:
        return max((node.cluster_id for node in client.nodes()), default="")

    if cluster_id := reported():
        return cluster_id
    client.reserve(1)  # waits until a node responds, and until a new cluster has chosen its identity
    return reported()


def _require_cluster(journal_path: Path, recorded: str, cluster_id: str, otherwise: str) -> None:
    """Raise `Refused` unless the journal is known to be that of this cluster. `otherwise` is the advice if it is not."""
    if not cluster_id:
        raise Refused(
            f"{journal_path} may belong to another cluster, and nodes before version 0.8 do not report their cluster: "
            "upgrade the nodes, or run this command with their version"
        )
    if not recorded:
        raise Refused(
            f"{journal_path} does not name its cluster: if its tasks went to this cluster, append the line "
            f"{json.dumps({'cluster': cluster_id})} to it; if not, {otherwise}"
        )
    if recorded != cluster_id:
        raise Refused(f"{journal_path} belongs to cluster {recorded}, but this is cluster {cluster_id}: {otherwise}")


def _journal_path(path: Path) -> Path:
    return path.with_name(path.name + ".quorate")


def _parse(where: str, record: Any, default_handler: str | None, batch: ScopedBatch) -> NewTask:
    """Return a record's task. Beyond the HTTP API's format, accept null, integer identifiers and `kwargs`."""
    kwargs, scope = None, ""
    if isinstance(record, dict):
        given = {name: value for name, value in record.items() if value is not None or name not in FIELDS}
        integers = {name: str(given[name]) for name in IDENTIFIERS if type(given.get(name)) is int}
        record = {"handler": default_handler, **given, **integers}
        kwargs, scope = record.pop("kwargs", None), record.pop("unique_scope", "")
    task = task_from_json(record, where, 'add a "handler" field, or give NAME on the command line')
    args = record.get("args", [])
    if kwargs is not None and not (isinstance(args, list) and isinstance(kwargs, dict)):
        raise Refused(f"{where}: with kwargs, args must be a list and kwargs an object")
    try:
        if kwargs is not None:
            task = replace(task, arguments=call_task(task.handler, tuple(args), kwargs).arguments)
        return batch.add(task, scope)
    except Refused as error:
        raise Refused(f"{where}: {error}") from None


def _check_options(where: str, task: NewTask) -> None:
    """Raise `Refused` for an option that every node would refuse. Only the nodes know the handlers."""
    refusal = refuse_names(task.handler, task.priority, [task.handler]) or refuse_options(task, time.time() * 1000)
    if reason := why_not_after(task) if refusal is None else refusal.error:
        raise Refused(f"{where}: {reason}")


class TaskFile:
    """A file of tasks, validated on creation. Raises `Refused` for the first invalid line, or `SettingsError`.

    Use it as a context manager, which opens the journal, around `submit_rest`.

    Attributes:
        journal_path: The path of the journal, or None if the tasks come from a stream or none was submitted.
        unit: What the records are numbered by in messages: "line", or "item" for a JSON array.
        count: The number of tasks in the file.
    """

    def __init__(self, path: Path, *, default_handler: str | None = None) -> None:
        is_standard_input = str(path) in STANDARD_INPUT
        name = "standard input" if is_standard_input else str(path)
        try:
            content = sys.stdin.buffer.read() if is_standard_input else read_file(path)
            self.unit, records = read_records(decode_text(content), name)
        except UnreadableFile as error:
            raise SettingsError(f"{name} {error}") from None
        self.journal_path = _journal_path(path) if path.is_file() and not is_standard_input else None
        self.totals = Totals()
        self._journal: IO[str] | None = None
        self._is_resumed = self.journal_path is not None and self.journal_path.exists()
        self._digest = hashlib.sha256(content + (default_handler or "").encode()).hexdigest()
        self._tasks: list[tuple[int, NewTask]] = []  # each task with its line number
        batch = ScopedBatch()
        for number, record in records:
            where = f"{name} {self.unit} {number}"
            task = _parse(where, record, default_handler, batch)
            if not self._is_resumed:  # a partly submitted file cannot be corrected, so the nodes refuse such a line
                _check_options(where, task)
            self._tasks.append((number, task))
        self.count = len(self._tasks)
        self._reserved_keys: dict[int, list[int]] = {}  # by the index of the batch's first task
        self._acknowledged_batches: set[int] = set()  # the index of each one's first task
        self._refused_earlier: list[tuple[int, str]] = []  # (line number, error) from the journal
        self._cluster_id = ""  # from the journal
        if self._is_resumed:
            self._load()

    @property
    def acknowledged_count(self) -> int:
        """The number of tasks in the batches that earlier runs completed."""
        return sum(len(self._reserved_keys[start]) for start in self._acknowledged_batches)

    def __enter__(self) -> TaskFile:
        if self.journal_path is None:
            return self
        try:
            self._journal = self.journal_path.open("a", encoding="utf-8")
        except OSError as error:
            raise SettingsError(
                f"{self.journal_path} cannot be written ({error.strerror}): it records the progress of the submit, so "
                "copy the task file to a writable directory"
            ) from None
        if not self._is_resumed:
            self._write({"format": 1, "digest": self._digest, "tasks": self.count})
        return self

    def __exit__(self, *_: object) -> None:
        self._close_journal()

    def _close_journal(self) -> None:
        if self._journal is not None:
            self._journal.close()

    def submit_rest(self, client: Client) -> Iterator[int]:
        """Return an iterator that submits the remaining batches and yields their sizes.

        The submit can be resumed after `Unavailable` or `Exhausted`. Raises `Refused` for another cluster's journal.
        """
        if self.journal_path is not None:
            self._bind_journal(self.journal_path, _cluster_id(client))
        return self._submit_batches(client)

    def _submit_batches(self, client: Client) -> Iterator[int]:
        self.totals.submitted_earlier = self.acknowledged_count - len(self._refused_earlier)
        self._note_refused(self._refused_earlier)
        refused_numbers = {number for number, _ in self._refused_earlier}
        # Tasks that share an order key must run in submit order, so once one of them is refused, the later ones are
        # refused too. A task without an order key has "".
        failed_order_keys = {task.order_key for number, task in self._tasks if number in refused_numbers} - {""}
        for start in range(0, self.count, BATCH_TASKS):
            if start in self._acknowledged_batches:
                continue
            batch = self._tasks[start : start + BATCH_TASKS]
            keys = self._reserved_keys.get(start)
            if keys is None:
                keys = client.reserve(len(batch))
                self._write({"drawn": start, "keys": keys})
            tasks = [replace(task, key=key) for (_, task), key in zip(batch, keys, strict=True)]
            # Tasks with a failed order key are refused without being sent.
            replies = iter(client.submit_tasks([task for task in tasks if task.order_key not in failed_order_keys]))
            answers = [
                predecessor_refusal(task.key, "invalid") if task.order_key in failed_order_keys else next(replies)
                for task in tasks
            ]
            failed_order_keys |= {task.order_key for task, one in zip(tasks, answers, strict=True) if one.error} - {""}
            numbers = [number for number, _ in batch]
            # A debounced line is never a duplicate that was skipped, because its arguments replace the earlier ones.
            sent = list(zip(tasks, answers, strict=True))
            answers = [replace(one, was_bound=False) if task.debounce_key else one for task, one in sent]
            lines_without_task = self._add_to_totals(list(zip(numbers, answers, strict=True)))
            lines_without_task["debounced"] = [(task.key, one.key) for task, one in sent if task.debounce_key]
            self._write({"acknowledged": start} | {name: lines for name, lines in lines_without_task.items() if lines})
            yield len(batch)
        if self.journal_path is not None and not self._is_resumed and self.totals.refused_count == self.count:
            self._close_journal()
            self.journal_path.unlink()  # it lists no task, and would only prevent a submit of the corrected file
            self.journal_path = None

    def _bind_journal(self, journal_path: Path, cluster_id: str) -> None:
        """Record the cluster in a journal without keys. Raises `Refused` if it has keys of another cluster."""
        if self._reserved_keys:
            advice = "to submit the whole file to this cluster, submit a copy of the file, or delete the journal"
            _require_cluster(journal_path, self._cluster_id, cluster_id, advice)
        else:
            self._write({"cluster": cluster_id})

    def _add_to_totals(self, answered: Sequence[tuple[int, Submitted]]) -> dict[str, Sequence[tuple[int, object]]]:
        """Add a batch to the totals, and return its duplicate and refused lines. Raises on a temporary refusal."""
        for number, answer in answered:
            if answer.code in RETRYABLE_CODES:
                advice = "run the same command again to continue" if self.journal_path else CANNOT_RESUME
                message = f"{self.unit} {number}: {answer.error}: {advice}"
                raise error_of(replace(answer, error=message))
        totals = self.totals
        duplicates = [(number, answer.key) for number, answer in answered if answer.was_bound]
        refused = [(number, answer.error) for number, answer in answered if answer.error is not None]
        totals.duplicate_count += len(duplicates)
        self._note_refused(refused)
        totals.submitted += len(answered) - len(duplicates) - len(refused)
        totals.duplicate_lines += duplicates[: REPORTED_LINES_MAX - len(totals.duplicate_lines)]
        return {"bound": duplicates, "refused": refused}

    def _note_refused(self, refused: Sequence[tuple[int, str]]) -> None:
        self.totals.refused_count += len(refused)
        self.totals.refused_lines += refused[: REPORTED_LINES_MAX - len(self.totals.refused_lines)]

    def _load(self) -> None:
        """Restore the progress of earlier runs from the journal, and remove a truncated last record."""
        assert self.journal_path is not None
        lines = self.journal_path.read_text(encoding="utf-8").split("\n")
        torn = lines.pop()  # empty, or a record truncated by a crash, whose batch will be sent again
        if not lines:
            raise Refused(
                f"{self.journal_path} has no complete record, probably because an earlier submit was interrupted "
                "before it sent any task: delete it to submit the whole file"
            )
        try:
            records: list[dict[str, Any]] = [json.loads(line) for line in lines]
            if records[0]["digest"] != self._digest:
                raise Refused(
                    f"{self.journal_path} was written for different file contents or another handler: delete it to "
                    "submit the whole file again, including tasks that were already submitted"
                )
            for record in records[1:]:
                if "drawn" in record:
                    self._reserved_keys[record["drawn"]] = record["keys"]
                elif "cluster" in record:
                    self._cluster_id = record["cluster"]
                else:
                    self._acknowledged_batches.add(record["acknowledged"])
                    self._refused_earlier += [(number, error) for number, error in record.get("refused", ())]
        except (ValueError, KeyError, TypeError) as error:
            raise SettingsError(
                f"{self.journal_path} is damaged ({error}): delete it to submit the whole file again"
            ) from None
        if torn:
            complete_lines = "".join(line + "\n" for line in lines)
            self.journal_path.write_text(complete_lines, encoding="utf-8")

    def _write(self, record: dict[str, Any]) -> None:
        if self.journal_path is None:
            return
        assert self._journal is not None, "use it as a context manager"
        self._journal.write(json.dumps(record) + "\n")
        self._journal.flush()
        os.fsync(self._journal.fileno())
