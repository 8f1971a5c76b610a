"""Renders a chaos run as a self-contained HTML page, with a timeline of faults and task latencies.

In the timeline, a recovery appears as a slope: tasks that were accepted during a fault all run when it ends, so the
earliest of them have the highest latency. All text is escaped.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from html import escape

from quorate.cluster.chaos.checking.history import InjectedFault
from quorate.cluster.chaos.checking.invariants import title_of
from quorate.cluster.chaos.checking.measurements import prompt_first_effect_times, recovery_times
from quorate.cluster.chaos.result import RunResult

BROKER = "broker"
# In pixels: the two margins, the height of one row of fault bars, and the height of the latency plot
LEFT, RIGHT, ROW, PLOT = 90, 20, 24, 260
WIDTH_MIN, WIDTH_MAX, PIXELS_PER_S = 1100, 30_000, 7
SHORTEST_S, LONGEST_S = 0.001, 100.0  # range of the latency axis
WAIT_LABELS = {0.001: "1 ms", 0.01: "10 ms", 0.1: "0.1 s", 1.0: "1 s", 10.0: "10 s", 100.0: "100 s"}
DOTS_MAX = 20_000
VIOLATIONS_MAX = 200
TICKS_S = (5, 10, 30, 60, 300, 600, 3600)  # the possible intervals between the labels of the time axis
TICKS_MAX = 40

STYLE = """
:root { color-scheme: light dark; --text: #1c1f23; --page: #fff; --dim: #5c6470; --line: #dfe3e8; --kill: #b3261e; --pause: #c77700;
  --restart: #1f5f9e; --network: #7a3e9d; --disk: #6d4c41; --clock: #4a6b12; --dot: #1e7a46; }
@media (prefers-color-scheme: dark) { :root { --text: #e3e6ea; --page: #15181c; --dim: #9aa3af; --line: #2c3138; --kill: #ff9a91;
  --pause: #e9b562; --restart: #7db4ea; --network: #cf9ee8; --disk: #c9a08c; --clock: #b4cf74; --dot: #6cc492; } }
body { margin: 20px auto; max-width: 1280px; padding: 0 20px; background: var(--page); color: var(--text);
  font: 14px/1.45 system-ui, sans-serif; }
h1 { font-size: 20px; } h2 { font-size: 15px; margin-top: 28px; }
table { border-collapse: collapse; } td, th { text-align: left; padding: 3px 14px 3px 0; border-bottom: 1px solid var(--line); }
td.number { text-align: right; font-variant-numeric: tabular-nums; }
code { font-size: 13px; } .broken { color: var(--kill); font-weight: 600; } .dim, svg text { color: var(--dim); fill: var(--dim); }
.chart { overflow-x: auto; } svg text { font: 12px system-ui, sans-serif; } svg line { stroke: var(--line); }
.kill { fill: var(--kill); } .pause { fill: var(--pause); } .restart { fill: var(--restart); }
.cut, .delay, .lose, .throttle, .reset { fill: var(--network); }
.fail, .turn, .wipe, .rot, .fill, .slow, .use { fill: var(--disk); }
.set, .drift { fill: var(--clock); }
.shade { opacity: .12; } .dots { stroke: var(--dot); stroke-width: 2.5; stroke-linecap: round; opacity: .6; }
.mark { fill: none; stroke: var(--kill); stroke-width: 2; }
"""


def render_report(result: RunResult, command: str) -> str:
    """Return the HTML report. `command` is the command line that repeats the run."""
    run_config, history = result.run_config, result.history
    faults = "1 fault" if len(history.faults) == 1 else f"{len(history.faults)} faults"
    size = f"{faults} on {run_config.nodes} nodes and their broker, {len(history.accepted)} submits"
    title = result.conclusion
    return f"""<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>quorate chaos, seed {run_config.seed}: {title.lower()}</title>
<style>{STYLE}</style>
<h1>{title}</h1>
<p>{size}. To repeat this run: <code>{escape(command)}</code></p>
{_invariant_table(result)}
<h2>Timeline of faults and task latency</h2>
<p class="dim">The bars show the target and duration of each fault. Each dot is a task, placed at the time it was
accepted, or at its due time if it was delayed. The height of a dot is the time until the task first took effect, on a
logarithmic scale. Red rings mark tasks that violated an invariant.</p>
<div class="chart">{_Chart(result).svg()}</div>
<h2>Faults</h2>
<p class="dim">Recovery time runs from the end of a fault until all earlier tasks have run.</p>
{_fault_table(result)}
</html>
"""


def _invariant_table(result: RunResult) -> str:
    rows = []
    for name, found in result.violations.items():
        outcome = '<td class="broken">Failed' if found else "<td>Passed"
        message = "<br>".join(escape(violation.message) for violation in found[:VIOLATIONS_MAX])
        more = f"<br>... and {len(found) - VIOLATIONS_MAX} more" if len(found) > VIOLATIONS_MAX else ""
        rows.append(f"<tr>{outcome}<td>{escape(title_of(name))}<td>{message}{more}")
    return f"<table>{''.join(rows)}</table>"


def _fault_table(result: RunResult) -> str:
    history = result.history
    rows = [
        f'<tr><td class="number">{fault.began_s - history.started_s:.1f} s<td>{escape(fault.kind)}<td>{escape(", ".join(fault.names))}'
        f'<td class="number">{fault.ended_s - fault.began_s:.1f} s<td class="number">{recovery_s:.1f} s'
        f"<td>{escape(fault.maintenance)}<td>{escape(fault.trouble)}"
        for fault, recovery_s in zip(history.faults, recovery_times(history), strict=True)
    ]
    head = "<tr><th>Start<th>Fault<th>Target<th>Duration<th>Recovery time<th>Maintenance<th>Error"
    return f"<table>{head}{''.join(rows)}</table>"


class _Chart:
    """The SVG timeline: rows of fault bars for the nodes, the broker and affected workers, above the task latencies."""

    def __init__(self, result: RunResult) -> None:
        self._result = result
        self._history = result.history
        history = self._history
        self._start_s = history.started_s
        ends = [fault.ended_s for fault in history.faults] + [
            submit.accepted_s + submit.delay_s for submit in history.accepted
        ]
        self._length_s = max([1.0, *(end - self._start_s for end in ends)])
        self._width = min(WIDTH_MAX, max(WIDTH_MIN, PIXELS_PER_S * self._length_s))
        self._rows = [*(f"node{index + 1}" for index in range(result.run_config.nodes)), BROKER]
        self._rows += sorted({name for fault in history.faults for name in fault.names}.difference(self._rows))
        self._top = ROW * len(self._rows) + 10  # the top edge of the latency plot
        self._bottom = self._top + PLOT

    def svg(self) -> str:
        width, height = LEFT + self._width + RIGHT, self._bottom + 30
        parts = [*self._grid(), *(part for fault in self._history.faults for part in self._bars(fault)), *self._dots()]
        return f'<svg width="{width:.0f}" height="{height}" role="img" aria-label="Faults and task latency">{"".join(parts)}</svg>'

    def _x(self, at_s: float) -> float:
        """Return the horizontal position of a wall-clock time."""
        return LEFT + self._width * min(1.0, max(0.0, (at_s - self._start_s) / self._length_s))

    def _y(self, wait_s: float) -> float:
        """Return the vertical position of a latency, on a logarithmic scale."""
        share = math.log(min(LONGEST_S, max(SHORTEST_S, wait_s)) / SHORTEST_S) / math.log(LONGEST_S / SHORTEST_S)
        return self._bottom - PLOT * share

    def _grid(self) -> Iterable[str]:
        """Draw the row names, the latency lines and the labels of the time axis."""
        for index, name in enumerate(self._rows):
            yield f'<text x="0" y="{ROW * index + 16}">{name}</text>'
        for wait_s, label in WAIT_LABELS.items():
            y = self._y(wait_s)
            yield f'<text x="0" y="{y + 4:.1f}">{label}</text><line x1="{LEFT}" x2="{LEFT + self._width:.0f}" y1="{y:.1f}" y2="{y:.1f}"/>'
        step_s = next((step for step in TICKS_S if self._length_s / step <= TICKS_MAX), TICKS_S[-1])
        for second in range(0, int(self._length_s) + 1, step_s):
            yield f'<text x="{self._x(self._start_s + second):.1f}" y="{self._bottom + 20}">{second} s</text>'

    def _bars(self, fault: InjectedFault) -> Iterable[str]:
        """Draw a bar for each process that the fault affected, and shade its period in the latency plot."""
        x = self._x(fault.began_s)
        width = max(3.0, self._x(fault.ended_s) - x)
        kind = f'class="{fault.kind.partition(" ")[0]}"'  # the first word of the fault's name selects its color
        title = f"<title>{escape(fault.kind)} at {fault.began_s - self._start_s:.1f} s for {fault.ended_s - fault.began_s:.1f} s</title>"
        for name in fault.names or (BROKER,):
            y = ROW * self._rows.index(name) + 4
            yield f'<rect {kind} x="{x:.1f}" y="{y}" width="{width:.1f}" height="{ROW - 8}" rx="3">{title}</rect>'
        yield f'<g class="shade"><rect {kind} x="{x:.1f}" y="{self._top}" width="{width:.1f}" height="{PLOT}">{title}</rect></g>'

    def _dots(self) -> Iterable[str]:
        """Draw a dot per task, keeping the slowest if there are too many, and a ring around each violation."""
        effect_at = prompt_first_effect_times(self._history)  # the time of each task's first effect, by key
        # Duplicate submits share a key. In reverse order, the earliest of them sets the due time.
        due = {
            submit.key: max(submit.accepted_s, submit.requested_s + submit.delay_s)
            for submit in reversed(self._history.accepted)
        }
        all_waits = ((effect_at[key] - due_s, due_s) for key, due_s in due.items() if key in effect_at)
        waits = sorted(all_waits, reverse=True)[:DOTS_MAX]
        yield f'<path class="dots" d="{"".join(f"M{self._x(due_s):.1f} {self._y(wait_s):.1f}h0" for wait_s, due_s in waits)}"/>'
        for key, message in self._violations_by_key().items():
            if key in due:
                y = self._y(effect_at[key] - due[key] if key in effect_at else LONGEST_S)
                yield f'<circle class="mark" cx="{self._x(due[key]):.1f}" cy="{y:.1f}" r="5"><title>{escape(message)}</title></circle>'

    def _violations_by_key(self) -> dict[int, str]:
        shown = (violation for found in self._result.violations.values() for violation in found[:VIOLATIONS_MAX])
        return {key: violation.message for violation in shown for key in violation.keys}
