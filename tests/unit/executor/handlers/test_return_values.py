"""A handler is declared to have no result only if it cannot return one, or if its annotation says so."""

from __future__ import annotations

import sys
from types import ModuleType

import pytest

from quorate.executor.handlers import registry
from quorate.executor.handlers.outer_decorators import RunnableHandlers

PRELUDE = """
import functools
from quorate import handler

def with_receipt(function):
    @functools.wraps(function)
    def wrapper(x):
        function(x)
        return "receipt"
    return wrapper
"""
MANY_CONSTANTS = "; ".join(f"x({number}.5)" for number in range(300))
WITHOUT_RESULT = [
    "@handler\ndef job(x): x()",
    "@handler\nasync def job(x): await x()",
    "@handler\ndef job(x):\n if x: return\n if x(): return None\n for y in x: y()",
    "@handler\ndef job(x):\n with x:\n  try: return\n  except OSError: return None\n  finally: x()",
    "@handler\ndef job(x):\n def inner(): return 1\n inner()",
    f"@handler\ndef job(x): 'Docstring.'; {MANY_CONSTANTS}",
    "@handler\ndef job(x) -> None: return x()",
    "@handler\n@functools.cache\ndef job(x) -> None: x()",
    "@functools.cache\n@handler\ndef job(x) -> None: x()",
    "class Jobs:\n def job(self): pass\nhandler(Jobs().job)",
    "class Job:\n def __call__(self): pass\nhandler(name='job')(Job())",
    "handler(name='job')(functools.partial(lambda x: None, 1))",
]
WITH_RESULT = [
    "@handler\ndef job(x): return 0",
    "@handler\nasync def job(x): return await x()",
    "@handler\ndef job(x):\n if x: return x",
    "@handler\ndef job(x): return x or None",
    "@handler\ndef job(x): return x if x else None",
    "@handler\ndef job(x):\n with x: return x",
    "@handler\ndef job(x):\n try: x()\n except OSError: return 1",
    "@handler\ndef job(x): yield x",
    "@handler\n@with_receipt\ndef job(x): x()",
    "@with_receipt\n@handler\ndef job(x): x()",
    "handler(name='job')(abs)",
]


@pytest.mark.parametrize("source", WITHOUT_RESULT + WITH_RESULT, ids=lambda source: source[:70])
def test_a_declaration_says_whether_the_handler_has_a_result(source: str, monkeypatch: pytest.MonkeyPatch) -> None:
    module = ModuleType("returning")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    monkeypatch.setattr(registry, "_registered", {})
    exec(PRELUDE + source, vars(module))
    assert RunnableHandlers()["job"].declaration.returns_none == (source in WITHOUT_RESULT)
