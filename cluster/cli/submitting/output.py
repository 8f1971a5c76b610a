"""`quorate output`: shows what a task printed and logged, or follows its whole log."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, KeyArgument, error_exit
from quorate.cluster.cli.submitting.status import progress_text
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import LogEntry
from quorate.cluster.values.views.task_logs import entry_fields

FollowOption = Annotated[
    bool,
    typer.Option("--follow", "-f", help="Show the whole log, with progress and emitted values, until the task ends."),
]


@with_client
def output(client: Client, key: KeyArgument, follow: FollowOption = False, json_output: JsonOption = False) -> None:
    """Show what a task printed and logged, by attempt.

    Exits with status 1 if there is nothing to show. With --follow and --json, each entry of the log is one line.
    """
    if follow:
        _follow(client, key, json_output=json_output)
        return
    view = client.output(key)
    if json_output:
        print_json({"key": key, "node": None, "text": None} if view is None else asdict(view))
    elif view is not None:
        echo(view.text, nl=not view.text.endswith("\n"))
    if view is None:
        raise error_exit(f"no output for task {key}: {_why_no_output(client, key)}", EXIT_FAILED)


def _why_no_output(client: Client, key: int) -> str:
    try:
        *_, last = client.log_pages(key)
    except Refused:  # the nodes run version 0.7
        return "it has printed nothing, or finished too long ago"
    return last.note or "it has printed nothing"


def _follow(client: Client, key: int, *, json_output: bool) -> None:
    printer, note, is_empty = _Printer(), "", True
    for page in client.log_pages(key, follow=True):
        for entry in page.entries:
            is_empty = False
            if json_output:
                print_json(entry_fields(entry) | {"cursor": entry.cursor})
            else:
                printer.show(entry)
        if is_empty and page.is_complete:
            raise error_exit(f"no log for task {key}: {page.note}", EXIT_FAILED)
        if page.note and page.note != note:
            printer.end_line()
            echo(note := page.note, err=True)
    printer.end_line()


class _Printer:
    """Prints output as it is, and every other entry on a line of its own."""

    def __init__(self) -> None:
        self._run: int | None = None
        self._is_in_line = False

    def show(self, entry: LogEntry) -> None:
        if entry.run != self._run:
            self._run = entry.run
            self._line(f"--- attempt {entry.attempt} on {entry.node} ---")
        match entry_fields(entry):
            case {"kind": "output", "text": text}:
                echo(text, nl=False)
                self._is_in_line = not text.endswith("\n")
            case {"kind": "end", "text": text}:
                self._line(f"--- attempt {entry.attempt}: {text.replace('_', ' ')} ---")
            case {"value": value}:
                self._line(f"[value] {json.dumps(value, default=str, ensure_ascii=False)}")
            case {"text": text}:
                self._line(f"[{text}]")
            case _ if entry.progress is not None:
                self._line(f"[progress] {progress_text(entry.progress)}")

    def end_line(self) -> None:
        if self._is_in_line:
            self._is_in_line = False
            echo("")

    def _line(self, text: str) -> None:
        self.end_line()
        echo(text)
