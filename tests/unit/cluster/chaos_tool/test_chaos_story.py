"""The folder that a run of `quorate chaos` leaves: one page with faults above tasks, and the logs of all nodes in one order."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import datetime
from html.parser import HTMLParser
from pathlib import Path

import pytest

from quorate.cluster.chaos.checking.history import InjectedFault
from quorate.cluster.chaos.report_files import write_report
from quorate.cluster.chaos.result import RunResult
from quorate.cluster.chaos.run import RunConfig
from tests.unit.cluster.chaos_tool.test_chaos_judges import GOOD

NOON_S = datetime(2027, 1, 31, 12, 0, 0).timestamp()
FAULT = InjectedFault(kind="kill a node", names=("node2",), began_s=NOON_S + 1, ended_s=NOON_S + 3)


class References(HTMLParser):
    """What a page would load, and its words."""

    def __init__(self) -> None:
        super().__init__()
        self.loads: list[str] = []
        self.tags: list[str] = []

    def handle_starttag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.loads += [value or "" for name, value in attributes if name in ("src", "href", "data")]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    logs = {
        "node1": "node node1 serves\n2027-01-31 12:00:00,500 INFO first\n2027-01-31 12:00:02,000 ERROR third\nTraceback\n",
        "node2": "2027-01-31 12:00:00,700 INFO second\n2027-01-31 12:00:04,000 INFO last\n",
    }
    for name, text in logs.items():
        (tmp_path / "cluster" / name).mkdir(parents=True)
        (tmp_path / "cluster" / name / "node.log").write_text(text)
    return tmp_path


def test_logs_and_faults_stand_in_the_order_of_their_time(folder: Path) -> None:
    write_report(folder, RunResult(run_config=RunConfig(seed=7, length_s=60), history=replace(GOOD, faults=[FAULT])))
    lines = (folder / "nodes.log").read_text().splitlines()
    words = ("serves", "first", "second", "node2) started", "third", "Traceback", "node2) ended", "last")
    assert [word for line, word in zip(lines, words, strict=True) if word in line] == list(words)
    assert lines[5].startswith("node1 ")


def test_the_page_loads_nothing_and_what_users_wrote_stays_text(folder: Path) -> None:
    # Given a broken promise about a value that looks like HTML, and a handler of such a name
    evil = "<script src=//x.example>"
    accepted = [replace(one, unique=evil) if one.unique else one for one in GOOD.accepted]
    accepted.append(replace(accepted[4], key=9))
    run_config = RunConfig(seed=7, length_s=60, module="shop", task=evil)

    # When the page is written
    verdict = RunResult(
        run_config=run_config, history=replace(GOOD, accepted=accepted, faults=[FAULT], started_s=NOON_S)
    )
    page = write_report(folder, verdict).read_text()

    # Then it names the value and the command, and is one file without a script
    references = References()
    references.feed(page)
    assert references.loads == []
    assert "script" not in references.tags
    assert "&lt;script src=//x.example&gt;" in page
    assert "quorate chaos --seed 7 --minutes 1" in page
    assert 'class="mark"' in page
    assert json.loads((folder / "run.json").read_text())["verdict"]["kept"] is False
