"""Every registered hook is kept, and reloading a module replaces its hooks."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

FACTORY = """
from quorate import around_task, on_worker_start

def register(name):
    on_worker_start(lambda: name)

def shared():
    return "shared"
"""
MODULE = """
import factory
from quorate import around_task, on_worker_start

around_task(lambda context: "first")
around_task(lambda context: "second")
factory.register(__name__ + " a")
factory.register(__name__ + " b")
on_worker_start(factory.shared)
"""
PROGRAM = """
import importlib, one, two
from quorate.executor.handlers.hooks import around_hooks, start_hooks

for _ in range(2):
    print([hook(None) for hook in around_hooks()], [hook() for hook in start_hooks()])
    importlib.reload(one)
"""


def test_hooks_with_one_name_are_all_kept_and_a_reload_does_not_repeat_them(tmp_path: Path) -> None:
    for name, text in {"factory": FACTORY, "one": MODULE, "two": MODULE, "program": PROGRAM}.items():
        (tmp_path / f"{name}.py").write_text(text)
    output = subprocess.run([sys.executable, tmp_path / "program.py"], capture_output=True, text=True, check=True)
    expected = f"{['first', 'second'] * 2} {['one a', 'one b', 'shared', 'two a', 'two b']}"
    assert output.stdout.splitlines() == [expected] * 2
