"""Finds out whether a handler has a result that a crash could lose.

A task that its check completes has the result `None` only if its handler has no other. The bytecode decides this,
because the source is not always available. In doubt, a handler counts as having a result.
"""

from __future__ import annotations

import dis
import inspect
from collections.abc import Callable
from functools import lru_cache, partial
from itertools import pairwise
from types import CodeType
from typing import Any

CACHED_MAX = 4_096  # functions


def returns_none(function: Callable[..., Any], signature: inspect.Signature | None) -> bool:
    """Return whether `signature` is annotated `-> None`, or `function` has no `return` with another value.

    A decorator's wrapper is not unwrapped, because it may add a result of its own.
    """
    if signature is not None and signature.return_annotation in (None, "None"):
        return True
    while isinstance(function, partial):
        function = function.func
    called = function if inspect.isroutine(function) else type(function).__call__
    code = getattr(called, "__code__", None)
    return isinstance(code, CodeType) and _only_returns_none(code)


@lru_cache(CACHED_MAX)
def _only_returns_none(code: CodeType) -> bool:
    if code.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR):
        return False
    instructions = list(dis.get_instructions(code))
    returns = [(before, each) for before, each in pairwise(instructions) if each.opname.startswith("RETURN_")]
    # Compiled functions, such as Cython's, have a code object without real instructions.
    return bool(returns) and not any(_may_return_value(before, each) for before, each in returns)


def _may_return_value(before: dis.Instruction, instruction: dis.Instruction) -> bool:
    match instruction.opname:
        case "RETURN_GENERATOR":  # the start of a coroutine
            return False
        case "RETURN_CONST":  # Python 3.12 and 3.13
            return instruction.argval is not None
        case _:  # a jump brings its own value, as in `return x or None`
            return instruction.is_jump_target or before.opname != "LOAD_CONST" or before.argval is not None
