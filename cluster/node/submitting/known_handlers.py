"""Checks a submit against the handlers that the cluster has: their names, renames, parameters, limits and modules.

The node and `quorate.testing` both use it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from operator import attrgetter

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.permits.needs import refuse_cost
from quorate.cluster.node.submitting.call_check import call_refusal, module_mismatch_warning, rebuilds_models
from quorate.cluster.node.submitting.fingerprints import Fingerprint
from quorate.cluster.values.argument_text import hidden_by
from quorate.cluster.values.dependencies import RunIf
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import HIDDEN
from quorate.cluster.values.guarantees import guarantee_options
from quorate.cluster.values.log.topics import PRIORITIES
from quorate.cluster.values.option_names import ambiguous_option_refusal
from quorate.cluster.values.refusals import refuse_after, refuse_key, refuse_names, refuse_options
from quorate.cluster.values.similar_tasks import SimilarTasks
from quorate.cluster.values.task import NewTask, Submitted
from quorate.executor import Guarantee, Handler
from quorate.executor.internal_api import NAME_CHARS_MAX, CallShape, model_refusal

_warning_fields = attrgetter("handler", "module")


class KnownHandlers:
    """The handlers of this node and of the others. Thread-safe.

    Args:
        handlers: This node's handlers, by name.
        directory: Returns the handlers of the other nodes.
        rules: Returns the operators' current rules, such as renames.
        absent: Returns the handlers of remote workers that have not reconnected since this node restarted. Tasks for
            these handlers are still accepted.
        guarantee: The cluster's default guarantee.
    """

    def __init__(
        self,
        handlers: Mapping[str, Handler],
        directory: Callable[[], HandlerDirectory],
        rules: Callable[[], OperatorRules],
        absent: Callable[[], Collection[str]],
        guarantee: Guarantee,
    ) -> None:
        self._handlers = handlers
        self._directory = directory
        self._rules = rules
        self._absent = absent
        self._guarantee = guarantee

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

    def fingerprint(self, task: NewTask) -> Fingerprint:
        """Return the fingerprint of a task that has an idempotency key."""
        return Fingerprint(task, self._rules().renames)

    def knows(self, handler: str) -> bool:
        """Return whether tasks for this handler are accepted."""
        others = self._directory()
        return (
            handler in self._handlers or others.knows(handler) or handler in others.absent or handler in self._absent()
        )

    def refuse_names(self, handler: str, priority: str, *, awaits_handler: bool = False) -> Submitted | None:
        """Refuse an unknown handler or priority. With `awaits_handler`, any name that a handler may have is known."""
        if awaits_handler and 0 < len(handler) <= NAME_CHARS_MAX:
            return refuse_names(handler, priority, [handler])
        if self.knows(handler) and priority in PRIORITIES:
            return None
        others = self._directory()
        known = {*self._handlers, *self._absent(), *others.handlers, *others.absent, *others.on_workers}
        return refuse_names(handler, priority, known)

    def options_or_refusal(
        self,
        handler: str,
        call: CallShape | None,
        priority: str,
        guarantee: str,
        unsure: Sequence[str] = (),
        *,
        awaits_handler: bool = False,
    ) -> Mapping[str, object] | Submitted:
        """Return the envelope options that the handler needs, or refuse what all tasks with these values have in common."""
        if refused := self.refuse_names(handler, priority, awaits_handler=awaits_handler):
            return refused
        if reason := call_refusal(handler, self.versions(handler), call, unsure):
            return Submitted(key=0, error=reason, code="invalid")
        try:
            options = guarantee_options(self._handlers.get(handler), self._guarantee, guarantee)
        except Refused as error:
            return Submitted(key=0, error=str(error), code="invalid")
        return {**options, HIDDEN: sorted(hidden)} if (hidden := self.hidden(handler)) else options

    def hidden(self, handler: str) -> frozenset[str]:
        """Return the arguments that any version of the handler hides."""
        return hidden_by(self._handlers.get(handler)).union(self._directory().hidden.get(handler, ()))

    def check(self, handler: str, call: CallShape | None, priority: str, guarantee: str) -> None:
        """Validate a task that a schedule will submit later. Raises `Refused`."""
        answer = self.options_or_refusal(self.resolve_rename(handler), call, priority, guarantee)
        if isinstance(answer, Submitted):
            raise Refused(answer.error or answer.code)

    def refuse_task(self, task: NewTask, now_ms: float, issued: range, *, is_behind: bool) -> Submitted | None:
        """Refuse a task for its own arguments, options or key. `refuse_key` describes the last two parameters."""
        if (reason := model_refusal(task.arguments)) and rebuilds_models(self.versions(task.handler)):
            return Submitted(key=task.key, error=reason, code="invalid")
        if task.option_keywords and (
            reason := ambiguous_option_refusal(task.handler, self.versions(task.handler), task.option_keywords)
        ):
            return Submitted(key=task.key, error=reason, code="invalid")
        refused = refuse_options(task, now_ms)
        if task.cost != 1 and not refused:
            limits = self._directory().limits_with(task.handler, self._handlers.get(task.handler))
            refused = refuse_cost(task, limits, self._rules())
        if (task.after or task.run_if != RunIf.SUCCEEDED) and not refused:
            refused = refuse_after(task, issued, is_behind=is_behind)
        return refused or refuse_key(task.key, issued, is_behind=is_behind)

    def versions(self, handler: str) -> set[str | None]:
        """Return the parameters of each version of the handler in the cluster."""
        local = self._handlers.get(handler)
        return {*self._directory().parameters(handler), *([] if local is None else [local.parameters])}

    def with_warnings(self, tasks: Sequence[NewTask], answers: list[Submitted]) -> list[Submitted]:
        """Add a warning to the answer of each task that may not do what its caller meant."""
        warnings = {
            fields: warning for fields in set(map(_warning_fields, tasks)) if (warning := self._warning(*fields))
        }
        if not warnings:
            return answers
        return [
            replace(answer, warning=warnings.get(_warning_fields(task), ""))
            for task, answer in zip(tasks, answers, strict=True)
        ]

    def _warning(self, handler: str, module: str) -> str:
        """Return a task's warning, or "". Only a task that was submitted by its function has a module."""
        return module and module_mismatch_warning(handler, module, self._modules(handler))

    def _modules(self, handler: str) -> set[str]:
        """Return the modules that define this handler on any node."""
        local = self._handlers.get(handler)
        return {*self._directory().modules.get(handler, ()), *([] if local is None else [local.module])}
