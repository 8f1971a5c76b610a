"""The recipes in examples/jobs give the right result when their tasks run twice, fail, or are retried under new keys."""

from __future__ import annotations

import gzip
import importlib
import os
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest

from quorate import Client, DeadFilter, Refused, TaskState, testing
from quorate.testing import MemoryClient
from tests.clusters import Clusters
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

WITHIN_S = 60.0
MODULES = ("examples.jobs.nested_parts", "examples.jobs.fail_fast", "examples.jobs.large_data")
FOLDERS = ("", "a", "a/x", "a/x/deep", "a/y", "b")
MANIFEST = sorted(str(Path(folder, "app.log.gz")) for folder in FOLDERS)


@pytest.fixture
def memory() -> Iterator[MemoryClient]:
    with testing.in_memory() as client:
        for name in MODULES:  # they create clients, which need a cluster or an address
            importlib.import_module(name)
        yield client


def recipe(name: str) -> ModuleType:
    return importlib.import_module(f"examples.jobs.{name}")


@pytest.fixture(scope="module")
def client(clusters_of_each_layout: Clusters) -> Client:
    return clusters_of_each_layout.start(1, MODULES).client


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    for folder in FOLDERS:
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / "app.log").write_text(folder)
    return tmp_path


def dead_keys(client: Client, handler: str = "") -> list[int]:
    return [task.key for page in client.dead(DeadFilter(handler=handler)) for task in page.tasks]


def retry(client: Client, keys: list[int]) -> dict[int, int]:
    """Retry dead tasks, and return the new key of each."""
    retried = [task for page in client.settle_dead("retry", DeadFilter(keys=tuple(keys))) for task in page.tasks]
    assert not any(task.error for task in retried)
    return {task.key: task.new_key for task in retried}


def counts(memory: MemoryClient) -> Counter[str]:
    return Counter(task.handler for task in memory.submitted)


def test_the_final_step_follows_the_deepest_part_even_if_the_parts_run_last(memory: MemoryClient, tree: Path) -> None:
    memory.submit("compress_tree", str(tree))
    ran: set[int] = set()
    while waiting := [task for task in memory.submitted if task.key not in ran]:
        assert not (tree / "manifest").exists()
        ready = [task for task in waiting if not any(why.code == "after" for why in memory.explain(task.key).whys)]
        task = min(ready, key=lambda task: task.handler == "compress_folder")
        memory.run(task)
        ran.add(task.key)
    assert (tree / "manifest").read_text().split() == MANIFEST
    assert gzip.decompress((tree / "a/x/app.log.gz").read_bytes()) == b"a/x"


def test_second_runs_of_a_nested_job_add_no_tasks(memory: MemoryClient, tree: Path) -> None:
    job = memory.submit("compress_tree", str(tree))
    assert not memory.run_all().dead
    tasks, module = list(memory.submitted), recipe("nested_parts")
    assert counts(memory) == {"compress_tree": 1, "compress_folder": 6, "join_level": 4, "write_manifest": 1}
    testing.run(module.compress_tree, str(tree), key=job.key)
    for task in tasks:
        if task.handler == "compress_folder":
            assert testing.run(module.compress_folder, *task.args, key=10**9).value == memory.result(task.key)
    assert memory.submitted == tasks

    first_part, first_join = tasks[1:3]
    memory.options(after=first_part.key).submit("join_level", *first_join.args)
    assert memory.run_all().done == 1


def test_a_part_that_is_retried_before_its_join_exists_is_awaited(memory: MemoryClient, tree: Path) -> None:
    memory.run(memory.submit("compress_tree", str(tree)))
    memory.run(memory.submitted[1])
    [part] = [task for task in memory.submitted if task.args[-1] == str(tree / "a")]
    (tree / "a").rename(tree / "moved")
    memory.run(part)
    (tree / "moved").rename(tree / "a")
    retry(memory, [part.key])
    assert not memory.run_all().dead
    assert (tree / "manifest").read_text().split() == MANIFEST


def test_a_nested_job_is_completed_by_retrying_its_dead_tasks(client: Client, tree: Path) -> None:
    broken = tree / "a/app.log"
    broken.unlink()
    broken.symlink_to("missing")  # the part fails after it has submitted its own parts
    client.submit("compress_tree", str(tree))

    def has_failed() -> bool:
        client.run_now([task.key for page in client.unfinished("retrying") for task in page.tasks])
        return bool(dead_keys(client, "compress_folder") and dead_keys(client, "join_level"))

    until(has_failed, "the part and its join are dead", WITHIN_S)
    assert not (tree / "manifest").exists()
    broken.unlink()
    broken.write_text("repaired")
    retry(client, dead_keys(client, "join_level") + dead_keys(client, "compress_folder"))
    until((tree / "manifest").exists, "the final step has run", WITHIN_S)
    assert (tree / "manifest").read_text().split() == MANIFEST


def test_the_first_failure_interrupts_a_running_part(client: Client, tmp_path: Path) -> None:
    endless, invalid, verdict = tmp_path / "endless", tmp_path / "invalid", tmp_path / "verdict"
    os.mkfifo(endless)
    os.mkfifo(invalid)
    keys = client.submit("validate_files", [str(endless), str(invalid)], str(verdict)).result(WITHIN_S)
    with endless.open("w"):  # returns when the part has opened the pipe, and keeps it reading
        invalid.write_text("{")
        until(lambda: verdict.exists() and verdict.read_text() == "failed", "the job has failed", WITHIN_S)
    assert [status.state for status in client.statuses(keys)] == [TaskState.CANCELLED, TaskState.DEAD]


def test_several_failures_cancel_the_queued_parts_once_even_before_the_parent_has_finished(
    memory: MemoryClient, tmp_path: Path
) -> None:
    paths, verdict = [str(tmp_path / name) for name in "abcd"], tmp_path / "verdict"
    for path in paths:
        Path(path).write_text("{")
    job = memory.submit("validate_files", paths, str(verdict))
    keys = testing.run(recipe("fail_fast").validate_files, paths, str(verdict), key=job.key).value  # never marked

    def run_each(handler: str) -> None:
        for key in [task.key for page in memory.unfinished(handler=handler) for task in page.tasks]:
            memory.run(key)

    memory.run(keys[0])
    memory.run(keys[1])
    for handler in ("stop_job", "validate_files", "cancel_parts", "write_verdict"):
        run_each(handler)
    assert [status.state for status in memory.statuses(keys)] == [TaskState.DEAD] * 2 + [TaskState.CANCELLED] * 2
    assert verdict.read_text() == "failed"
    assert sorted(dead_keys(memory)) == keys[:2]

    retry(memory, keys[:1])
    assert memory.run_all().dead == 1
    assert counts(memory)["cancel_parts"] == counts(memory)["write_verdict"] == 1


def test_a_job_without_a_failure_cancels_nothing(memory: MemoryClient, tmp_path: Path) -> None:
    (tmp_path / "a").write_text("{}")
    memory.submit("validate_files", [str(tmp_path / "a")] * 2, str(tmp_path / "verdict"))
    assert memory.run_all().done == len(memory.submitted) == 4
    assert (tmp_path / "verdict").read_text() == "valid"


def test_large_data_passes_through_steps_that_run_twice_and_is_then_deleted(
    memory: MemoryClient, tmp_path: Path
) -> None:
    large_data = recipe("large_data")
    folder, text = str(tmp_path / "job"), b"".join(b"%09d\n" % (number % 1000) for number in range(200_000))
    with pytest.raises(Refused, match=r"900,?000"):
        memory.submit("sort_lines", folder, text)
    count = large_data.submit_text(folder, text)
    assert large_data.submit_text(folder, text).key == count.key
    first = memory.submitted[0]
    reference = testing.run(large_data.sort_lines, *first.args, key=first.key).value
    assert memory.run_all().done == 3
    assert (memory.result(first.key), count.result()) == (reference, 1000)
    assert not Path(folder).exists()
    testing.run(large_data.delete_data, folder)


def test_the_data_of_a_failed_job_is_kept_for_its_retry(memory: MemoryClient, tmp_path: Path) -> None:
    large_data = recipe("large_data")
    folder, unmounted = tmp_path / "job", tmp_path / "unmounted"
    count = large_data.submit_text(str(folder), b"b\na\nb")
    memory.run(memory.submitted[0])
    sorted_lines = Path(memory.result(memory.submitted[0].key))
    sorted_lines.rename(unmounted)
    assert memory.run_all().dead == 2
    unmounted.rename(sorted_lines)
    new_keys = retry(memory, dead_keys(memory))
    assert not memory.run_all().dead
    assert memory.result(new_keys[count.key]) == 2
    assert not folder.exists()
