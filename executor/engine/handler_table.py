"""Which handlers, checks and submitted functions there are, and which tasks can be run with them. A core.

Handlers come with the hello of a runner, functions when they are submitted. A check is a handler of its own, under a name of its own.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import check_name
from quorate.executor.handlers.source import Source
from quorate.executor.payload import PAYLOAD_BYTES_MAX
from quorate.executor.submission import SubmittedFunction
from quorate.executor.task import Status, Task

NAMES_SHOWN_MAX = 20

Refusal = tuple[Task, Status, str]


class HandlerTable:
    """`handlers`: those that tasks may name; the executor's own mapping, which others read. `callable`: these and their checks.
    `functions`: by name, what a runner must be told of a submitted one."""

    def __init__(self, handlers: dict[str, Handler]) -> None:
        self.handlers = handlers
        self.checks: dict[str, Handler] = {}
        self.callable: dict[str, Handler] = dict(handlers)
        self.functions: dict[str, tuple[str, str, str | None]] = {}

    def declare(self, declared: Iterable[Handler]) -> None:
        for handler in declared:
            self.handlers[handler.name] = self.callable[handler.name] = handler
            check = handler.check_handler()
            if check is not None:
                self.checks[check.name] = self.callable[check.name] = check

    def replace_all(self, in_force: Mapping[str, Handler], home: Source) -> list[str]:
        """These are the declared handlers now; submitted functions are called by runners of `home`. Returns the names that are gone, those
        of checks among them."""
        self.declare(in_force.values())
        self.declare([replace(self.handlers[name], source=home) for name in self.functions])
        kept = {*in_force, *self.functions}
        checks = {check_name(name) for name in kept if self.handlers[name].check is not None}
        gone = [name for name in self.callable if name not in kept and name not in checks]
        for name in gone:
            for table in (self.handlers, self.checks, self.callable):
                table.pop(name, None)
        return gone

    def add_function(self, function: SubmittedFunction, source: Source) -> None:
        """It is run under its name by runners of this source; each is told of it before its first task."""
        self.declare([replace(function.declaration, source=source)])
        self.functions[function.name] = function.fields

    def sort(self, tasks: Sequence[Task], handlers: Mapping[str, Handler]) -> tuple[Sequence[Task], list[Refusal]]:
        """Those that can be run by one of `handlers`; and the others, each with its end."""
        good = [task for task in tasks if task[3] in handlers and len(task[4]) <= PAYLOAD_BYTES_MAX]
        if len(good) == len(tasks):
            return good, []
        refused: list[Refusal] = []
        for task in tasks:
            if task.handler not in handlers:
                names = ", ".join(sorted(handlers)[:NAMES_SHOWN_MAX])
                text = f"no handler is named {task.handler!r}; known handlers: {names}"
                refused.append((task, Status.UNKNOWN_HANDLER, text))
            elif len(task.arguments) > PAYLOAD_BYTES_MAX:
                text = f"PayloadError: the arguments have {len(task.arguments)} bytes, but the limit is {PAYLOAD_BYTES_MAX}"
                refused.append((task, Status.FAILED, text))
        return good, refused
