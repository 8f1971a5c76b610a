"""Every function, class and constant in the source is used by the source, or is part of the public API.

Names are compared without their scopes, so a declaration passes if anything else of that name is used.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

from tests.unit.architecture.source_tree import FILES, ROOT

# The start of `file:name` for declarations that only a library or an application uses.
USED_ELSEWHERE = (
    *("cluster/django_tasks/backend.py", "cluster/outbox/django_app/"),  # Django's API
    "cluster/celery_apps/imitation_calls.py:stored_result",  # applications call it
    *("cluster/celery_apps/transport.py", "cluster/celery_apps/worker.py:on_"),  # Kombu and Celery
    "cluster/celery_apps/task_runs.py:apply_async",  # the pool of Celery's `Request`
    "executor/running/remote_workers/listener.py:CountWorkers",  # gRPC
    "executor/running/worker_process/saved_modules.py:get_code",  # importlib
    "executor/values/task.py:LOW",  # arrives as a number
    "cluster/celery_apps/consumer/boot_step.py",  # Celery loads it by name
    *("consensus/raft/library.py", "consensus/storage/journal.py"),  # pysyncobj
    *("executor/checks/email_check.py:_create_socket", "executor/checks/http_check.py:http"),  # imaplib and urllib
    *("executor/handlers/http_connection.py", "cluster/rpc/submit_links.py:data_received"),  # httptools and asyncio
    *("cluster/server/deferred_waits.py:intercept_service", "cluster/server/guard.py:intercept_service"),  # gRPC
    "executor/running/worker_process/reporting/output.py",  # the methods of `sys.stdout`
    "cluster/local/local_cluster.py:await_end",  # the tests and the benchmarks
    "cluster/cli/deployment/chaos.py:ONE",  # a value of an option
)


def declarations(scope: ast.Module | ast.ClassDef) -> Iterator[str]:
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield node.name
            yield from declarations(node)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            if not any(".command(" in ast.unparse(each) for each in node.decorator_list):
                yield node.name
        elif isinstance(node, ast.Assign):
            yield from (target.id for target in node.targets if isinstance(target, ast.Name))


def uses(tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Name | ast.Attribute) and isinstance(node.ctx, ast.Load):
            yield node.id if isinstance(node, ast.Name) else node.attr
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value  # in `__all__`, for `getattr`, or as a handler's name
        elif isinstance(node, ast.alias) and node.asname:
            yield node.name


def unused(sources: dict[str, str], public: set[str]) -> list[str]:
    declared, used = [], set(public)
    for file, source in sources.items():
        tree = ast.parse(source)
        declared += [(file, name) for name in declarations(tree) if not name.startswith("__")]
        used.update(uses(tree))
    return [f"{file}:{name}" for file, name in declared if name not in used]


def test_an_unused_declaration_is_found() -> None:
    source = "LIMIT = 1\nOLD = 2\nclass Table:\n def get(self): return LIMIT\n def put(self): self.get()"
    assert unused({"a.py": source}, {"Table"}) == ["a.py:OLD", "a.py:put"]


def test_the_source_has_no_dead_declarations() -> None:
    public = [*(ROOT / "docs/reference").glob("*.md"), *(ROOT / "quorate").glob("*.py")]
    names = {name for file in public for name in re.findall(r"\w+", file.read_text(encoding="utf-8"))}
    found = unused({file: (ROOT / file).read_text(encoding="utf-8") for file in FILES}, names)
    assert [each for each in found if not each.startswith(USED_ELSEWHERE)] == []
    assert [start for start in USED_ELSEWHERE if not any(each.startswith(start) for each in found)] == []
