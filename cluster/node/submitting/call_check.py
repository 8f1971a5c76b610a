"""Checks a submitted call against the signatures of its handler in the cluster, before the task is stored."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from quorate.cluster.values.option_names import option_hint
from quorate.executor.internal_api import ANY_PARAMETERS, CallShape, misfit, takes_by_name


def call_refusal(
    handler: str, versions: Collection[str | None], call: CallShape | None, unsure: Sequence[str] = ()
) -> str | None:
    """Return why no version of the handler accepts the call, or None if some version does or might.

    `versions` has each version's parameter list as text, or None where it is unknown. `unsure` are keyword arguments
    that may have been meant as submit options. They must match a named parameter; `**kwargs` is not enough. `call` is
    None for malformed arguments.
    """
    if call is None:
        return (
            f"the arguments of {handler!r} are malformed: send one MessagePack array of two elements, an array of "
            "positional arguments and a map of keyword arguments with string keys"
        )
    reasons: list[str] = []
    for parameters in versions:
        if parameters is None:
            return None
        # In the text, a bare "=" marks a parameter with a default.
        declared = f"{handler}({parameters.replace('=', '=..')})"
        unknown = [name for name in unsure if not takes_by_name(parameters, name)]
        reason = misfit(parameters, *call)
        if unknown:
            hint = option_hint(unknown[0])
            reasons.append(
                f"{declared} has no parameter {unknown[0]!r}: {hint} (to pass an argument with that name, use client.options().submit(...))"
                if reason is None
                else f"{declared} has no parameter {unknown[0]!r}: {hint}"
            )
        elif reason is not None:
            reasons.append(f"{declared} cannot be called with these arguments: {reason}")
        else:
            return None
    return reasons[0] if reasons else None


def rebuilds_models(versions: Collection[str | None]) -> bool:
    """Return whether every version of a handler is a Python function that can receive dataclasses and pydantic models.

    `versions` is as in `call_refusal`. Batch handlers and handlers in other languages receive plain values instead.
    """
    return bool(versions) and None not in versions and ANY_PARAMETERS not in versions


def module_mismatch_warning(handler: str, module: str, loaded: Collection[str]) -> str:
    """Return a warning if the submitted handler and the nodes' handler of that name are in different modules, or "".

    `loaded` holds the module of the handler on each node, "" where it is unknown. A mismatch is not refused, because it
    is also what a handler looks like while it moves to another module, or when callers import a stub of it.
    """
    others = sorted(each for each in loaded if each and not _may_be_same_module(module, each))
    if not others:
        return ""
    return (
        f"the handler {handler!r} from module {module[:200]} was submitted, but nodes run the handler of that name "
        f"from {', '.join(others)}; if these are different functions, rename one with @handler(name=...), "
        "otherwise submit the handler by its name"
    )


def _may_be_same_module(one: str, other: str) -> bool:
    """Return whether two module names may refer to the same file.

    A file is `__main__` when run as a script, and has a longer or shorter name when imported from another root.
    """
    shorter, longer = sorted((one, other), key=len)
    return "__main__" in (one, other) or f".{longer}".endswith(f".{shorter}")
