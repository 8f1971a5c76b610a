"""Checks a submit against the handlers that the cluster has: their names, renames, parameters, limits and modules."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from operator import attrgetter

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.submitting.call_check import call_refusal, module_mismatch_warning
from quorate.cluster.values.log.topics import PRIORITIES
from quorate.cluster.values.refusals import refuse_names
from quorate.cluster.values.similar_tasks import SimilarTasks
from quorate.cluster.values.task import NewTask, Submitted
from quorate.executor import Handler, Limit
from quorate.executor.internal_api import CallShape

_handler_and_module = attrgetter("handler", "module")


class KnownHandlers:
    """The handlers of this node and of the others. Thread-safe. `Submits` describes the arguments."""

    def __init__(
        self,
        handlers: Mapping[str, Handler],
        directory: Callable[[], HandlerDirectory],
        rules: Callable[[], OperatorRules],
        absent: Callable[[], Collection[str]],
    ) -> None:
        self._handlers, self._directory, self._rules, self._absent_handlers = handlers, directory, rules, absent

    def resolve_rename(self, handler: str) -> str:
        """Return the handler's new name if it was renamed and no node has the old one, and else its own name."""
        rename = self._rules().new_name(handler, lambda name: name in self._handlers or self._directory().has(name))
        return handler if rename is None else rename.new

    def renamed(self, tasks: Sequence[NewTask]) -> Sequence[NewTask]:
        if not self._rules().renames:
            return tasks
        if isinstance(tasks, SimilarTasks):
            return replace(tasks, shared=self.renamed([tasks.shared])[0])
        names = {name: self.resolve_rename(name) for name in {task.handler for task in tasks}}
        return [
            task if names[task.handler] == task.handler else replace(task, handler=names[task.handler], module="")
            for task in tasks
        ]

    def refuse_names(self, handler: str, priority: str) -> Submitted | None:
        """Refuse an unknown handler or priority."""
        if handler in self._handlers and priority in PRIORITIES:
            return None
        others = self._directory()
        return refuse_names(
            handler, priority, {*self._handlers, *self._absent_handlers(), *others.handlers, *others.absent}
        )

    def refuse_call(self, handler: str, call: CallShape | None, unsure: Sequence[str]) -> Submitted | None:
        """Refuse arguments that do not fit the handler's parameters."""
        reason = call_refusal(handler, self.versions(handler), call, unsure)
        return None if reason is None else Submitted(key=0, error=reason, code="invalid")

    def versions(self, handler: str) -> set[str | None]:
        """Return the parameters of each version of the handler in the cluster."""
        local = self._handlers.get(handler)
        return {*self._directory().parameters(handler), *([] if local is None else [local.parameters])}

    def limits(self, handler: str) -> list[tuple[Limit, ...] | None]:
        """Return the named limits of each version of the handler in the cluster."""
        return self._directory().limits_with(handler, self._handlers.get(handler))

    def with_warnings(self, tasks: Sequence[NewTask], answers: list[Submitted]) -> list[Submitted]:
        """Add a warning to each task whose function is from a different module than the nodes' handler."""
        warnings = {
            (handler, module): warning
            for handler, module in set(map(_handler_and_module, tasks))
            if module and (warning := module_mismatch_warning(handler, module, self._modules(handler)))
        }
        if not warnings:
            return answers
        return [
            replace(answer, warning=warnings.get(_handler_and_module(task), ""))
            for task, answer in zip(tasks, answers, strict=True)
        ]

    def _modules(self, handler: str) -> set[str]:
        """Return the modules that define this handler on any node."""
        local = self._handlers.get(handler)
        return {*self._directory().modules.get(handler, ()), *([] if local is None else [local.module])}
