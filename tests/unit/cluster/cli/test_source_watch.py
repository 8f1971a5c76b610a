"""Which files `quorate up --reload` watches, and which directory a local cluster takes its handlers from."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.cluster.local.cluster_file import read_state
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.local.source_watch import SourceWatch


def write(folder: Path, *names: str) -> None:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(name)


def test_saved_added_and_deleted_python_files_are_reported_and_others_are_not(tmp_path: Path) -> None:
    write(tmp_path, "same.py", "deleted.py", "env/pyvenv.cfg")
    (tmp_path / "saved.py").touch()
    watch = SourceWatch(tmp_path, ["saved"], ignored=tmp_path / "cluster")
    write(tmp_path, "saved.py", "shop/added.py", "notes.txt", ".#saved.py", ".git/a.py", "env/b.py", "cluster/c.py")
    (tmp_path / "deleted.py").unlink()
    assert watch.wait(lambda: True) == [str(tmp_path / name) for name in ("deleted.py", "saved.py", "shop/added.py")]
    assert watch.wait(iter([True, True, False]).__next__) == []


def test_a_package_that_is_installed_elsewhere_is_watched(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, "here/main.py", "src/watched_shop/__init__.py")
    monkeypatch.syspath_prepend(tmp_path / "src")
    watch = SourceWatch(tmp_path / "here", ["watched_shop.tasks"], ignored=tmp_path / "cluster")
    write(tmp_path, "src/watched_shop/tasks.py")
    assert watch.wait(lambda: True) == [str(tmp_path / "src/watched_shop/tasks.py")]


def test_a_stopped_cluster_moves_to_the_directory_that_has_its_handlers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, "old/shop.py", "new/shop.py", "other/shop/notes.txt")
    for here, used in (("old", "old"), ("new", "new"), ("other", "new")):
        monkeypatch.chdir(tmp_path / here)
        LocalCluster(tmp_path / "cluster", 1, ["shop"]).plan()
        assert read_state(tmp_path / "cluster")["cwd"] == str(tmp_path / used)
