"""Writes the report of a chaos run, with everything needed to investigate and repeat it.

The report starts at `report.html`. `run.json` has the seed, the planned and the injected faults, the calls and the verdict.
`nodes.log` merges the logs of all nodes and the faults by time. `submits.jsonl`, `effects.log` and `accounts.sqlite`
are written during the run.
"""

from __future__ import annotations

import heapq
import json
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from datetime import datetime
from pathlib import Path

from quorate.cluster.chaos.checking.history import InjectedFault
from quorate.cluster.chaos.report_html import render_report
from quorate.cluster.chaos.result import RunResult

_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3}")  # the timestamp that starts a node's log line

Line = tuple[str, str]  # timestamp and text


def write_report(folder: Path, result: RunResult) -> Path:
    """Write the report files and return the path of the HTML page. The cluster's files are in `folder`/cluster."""
    run_config, history = result.run_config, result.history
    run = {
        "verdict": result.as_json(),
        "plan": [asdict(fault) for fault in run_config.plan()],
        "started_s": history.started_s,
        "faults": [asdict(fault) for fault in history.faults],
        "calls": [asdict(call) for call in history.calls],
        "explained": history.explanations,
    }
    (folder / "run.json").write_text(json.dumps(run, indent=1) + "\n", encoding="utf-8")
    merge_logs(sorted((folder / "cluster").glob("*/node.log")), history.faults, folder / "nodes.log")
    page = folder / "report.html"
    page.write_text(render_report(result, shlex.join(run_config.command())), encoding="utf-8")
    return page


def merge_logs(logs: Sequence[Path], faults: Sequence[InjectedFault], target: Path) -> None:
    """Merge the logs by time, prefixing each line with its node. A line without a timestamp follows its predecessor."""
    streams = [_lines(log) for log in logs]
    with target.open("w", encoding="utf-8") as merged:
        for _, line in heapq.merge(*streams, _fault_lines(faults), key=lambda line: line[0]):
            merged.write(line)


def _lines(log: Path) -> Iterator[Line]:
    timestamp = ""
    with log.open(encoding="utf-8", errors="replace") as lines:
        for line in lines:
            match = _TIMESTAMP.match(line)
            timestamp = match.group() if match else timestamp
            yield timestamp, f"{log.parent.name:<8}{line.rstrip()}\n"


def _fault_lines(faults: Sequence[InjectedFault]) -> list[Line]:
    """Return log lines for the start and end of each fault, with millisecond timestamps like those of the nodes."""
    lines: list[Line] = []
    for fault in faults:
        targets = f" ({', '.join(fault.names)})" if fault.names else ""
        for at_s, event in ((fault.began_s, "started"), (fault.ended_s, "ended")):
            timestamp = datetime.fromtimestamp(at_s).strftime("%Y-%m-%d %H:%M:%S,%f")[:-3]
            lines.append((timestamp, f"FAULT   {timestamp} {fault.kind}{targets} {event}\n"))
    return lines
