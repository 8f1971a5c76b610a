"""The executor's table of everything that it can run: handlers, checks and submitted functions.

Handlers are added when a runner reports that it has loaded their source. A *submitted function* is a plain function
that was passed to `Executor.submit`. A handler's check is registered as a separate handler with its own name.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from heapq import nsmallest

from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import check_name
from quorate.executor.handlers.source import Source
from quorate.executor.running.submission import SubmittedFunction
from quorate.executor.values.encoding.payload import PAYLOAD_BYTES_MAX
from quorate.executor.values.task import Status, Task

NAMES_SHOWN_MAX = 20

Refusal = tuple[Task, Status, str]


class HandlerTable:
    """Looks up declarations by name.

    Attributes:
        handlers: The handlers that tasks may name. This is `Executor.handlers`, which other threads read.
        checks: The checks, by their own names.
        handlers_and_checks: Both of these together.
        functions: For each submitted function, the name, module and file from which a runner imports it.
    """

    def __init__(self, handlers: dict[str, Handler]) -> None:
        self.handlers = handlers
        self.checks: dict[str, Handler] = {}
        self.handlers_and_checks: dict[str, Handler] = dict(handlers)
        self.functions: dict[str, tuple[str, str, str | None]] = {}

    def declare(self, declared: Iterable[Handler]) -> None:
        """Add or replace handlers, together with their checks."""
        for handler in declared:
            self.handlers[handler.name] = self.handlers_and_checks[handler.name] = handler
            check = handler.check_handler()
            if check is not None:
                self.checks[check.name] = self.handlers_and_checks[check.name] = check

    def replace_all(self, active: Mapping[str, Handler], function_source: Source) -> list[str]:
        """Replace the declared handlers, and assign submitted functions to `function_source`.

        Return the names of the handlers and checks that were removed.
        """
        self.declare(active.values())
        self.declare([replace(self.handlers[name], source=function_source) for name in self.functions])
        kept = {*active, *self.functions}
        checks = {check_name(name) for name in kept if self.handlers[name].check is not None}
        removed = [name for name in self.handlers_and_checks if name not in kept and name not in checks]
        for name in removed:
            for table in (self.handlers, self.checks, self.handlers_and_checks):
                table.pop(name, None)
        return removed

    def add_function(self, function: SubmittedFunction, source: Source) -> None:
        """Register a submitted function. Each runner of `source` loads it before running its first task."""
        self.declare([replace(function.declaration, source=source)])
        self.functions[function.name] = function.fields

    def split_runnable(
        self, tasks: Sequence[Task], handlers: Mapping[str, Handler]
    ) -> tuple[Sequence[Task], list[Refusal]]:
        """Return the tasks that can run, and a refusal with a status and an error message for each of the others.

        `handlers` is the table in which the tasks' handler names are looked up, such as `self.handlers`.
        """
        # Indexes are faster than attributes: 3 is `handler` and 4 is `arguments`.
        accepted = [task for task in tasks if task[3] in handlers and len(task[4]) <= PAYLOAD_BYTES_MAX]
        if len(accepted) == len(tasks):
            return accepted, []
        refused: list[Refusal] = []
        names = ", ".join(nsmallest(NAMES_SHOWN_MAX, handlers))
        for task in tasks:
            if task.handler not in handlers:
                text = f"no handler is named {task.handler!r}; known handlers: {names}"
                refused.append((task, Status.UNKNOWN_HANDLER, text))
            elif len(task.arguments) > PAYLOAD_BYTES_MAX:
                text = f"PayloadError: the arguments have {len(task.arguments)} bytes, but the limit is {PAYLOAD_BYTES_MAX}"
                refused.append((task, Status.FAILED, text))
        return accepted, refused
