"""Draws the benchmark results: figures against their targets, comparisons with other systems, and CPU costs.

A report is the JSON output of one benchmark. Its "figures" map the name of each metric to a summary with "median",
"min", "max", "unit", "target" and "at_most" (whether the target is an upper bound). Its "peers" hold the figures of
other systems. The leader is the node that leads the Raft group.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from bench.plots.flood_charts import NOT_INSTALLED, OWN_COLOUR, Figure

MISSED_COLOUR = "#c05020"
PEER_COLOUR = "#b0b0b0"
STEADY_SYSTEMS = {  # the label, colour and line style of each
    "three_nodes": ("Quorate, three nodes", OWN_COLOUR, "-"),
    "one_node": ("Quorate, one node", OWN_COLOUR, "--"),
    "celery": ("Celery", MISSED_COLOUR, "-"),
    "dramatiq": ("Dramatiq", "#707070", "-"),
}
LINE_INCHES = 0.2
FACTOR_MAX = 1000.0  # caps the bar of a time that is close to zero


def draw(reports: Sequence[Mapping[str, Any]], where: Path) -> str:
    """Write the charts into `where`, and return a message for the user."""
    # `Figure` is matplotlib's class for a picture, not a benchmark figure. It is None without matplotlib.
    if Figure is None:
        return NOT_INSTALLED
    pictures = {"targets.svg": _targets_chart(reports), "peers.svg": _peers_chart(reports)}
    for report in reports:
        if report["bench"] == "scale":
            pictures["leader.svg"] = _leader_chart(report["figures"])
        elif report["bench"] == "steady":
            pictures["cores.svg"] = _cores_chart(report["figures"])
    for name, picture in pictures.items():
        picture.savefig(where / name, metadata={"Date": None})
    return f"charts: {', '.join(str(where / name) for name in pictures)}"


def times_better(summary: Mapping[str, Any]) -> float:
    """Return the factor by which a figure beats its target. Below 1, the target is missed."""
    value, target = float(summary["median"]), float(summary["target"])
    if value == target:
        return 1.0
    numerator, denominator = (target, value) if summary["at_most"] else (value, target)
    return min(FACTOR_MAX, numerator / denominator) if denominator else FACTOR_MAX


def _targets_chart(reports: Sequence[Mapping[str, Any]]) -> Any:
    """Draw the factor by which each figure beats or misses its target."""
    rows = [
        (f"{report['bench']}: {name}", times_better(summary), _format_value(summary))
        for report in reports
        for name, summary in report["figures"].items()
        if summary["median"] is not None and summary["target"]
    ]
    picture, axes = _bars(rows, [OWN_COLOUR if factor >= 1 else MISSED_COLOUR for _, factor, _ in rows], from_value=1.0)
    axes.axvline(1.0, color="black", linewidth=0.8)
    axes.set_title("times as good as its target; left of the line it is missed", fontsize=9)
    return picture


def _peers_chart(reports: Sequence[Mapping[str, Any]]) -> Any:
    """Draw the figures that other systems report under the same name."""
    rows, colours = [], []
    for report in reports:
        shared = {name for peer_figures in report["peers"].values() for name in peer_figures} & set(report["figures"])
        for name in sorted(shared):
            series = {"Quorate": report["figures"], **report["peers"]}
            for system, figures in series.items():
                summary = figures.get(name)
                if summary and summary["median"]:
                    rows.append((f"{name}: {system}", float(summary["median"]), _format_value(summary)))
                    colours.append(OWN_COLOUR if system == "Quorate" else PEER_COLOUR)
    picture, axes = _bars(rows, colours, from_value=min([value for _, value, _ in rows], default=1.0) / 2)
    axes.set_title("beside others on the same machine, in the same rounds", fontsize=9)
    return picture


def _leader_chart(figures: Mapping[str, Any]) -> Any:
    """Draw the leader's CPU use against the number of nodes."""
    picture = Figure(figsize=(8, 3), layout="constrained")
    series = {
        "idle_cores_of_leader": ("at rest, percent of a core", 100.0),
        "cpu_us_of_leader": ("for a task, us", 1.0),
    }
    for axes, (name, (title, factor)) in zip(picture.subplots(1, 2), series.items(), strict=True):
        # The figures have names such as `cpu_us_of_leader_6_nodes`.
        by_node_count = {
            int(figure.removeprefix(f"{name}_").removesuffix("_nodes")): summary
            for figure, summary in figures.items()
            if figure.startswith(name) and summary["median"] is not None
        }
        medians = [summary["median"] * factor for summary in by_node_count.values()]
        error_bars = [[(summary["median"] - summary["min"]) * factor for summary in by_node_count.values()]]
        error_bars.append([(summary["max"] - summary["median"]) * factor for summary in by_node_count.values()])
        axes.errorbar(list(by_node_count), medians, yerr=error_bars, color=OWN_COLOUR, marker="o", capsize=3)
        axes.set_title(f"the leader {title}", fontsize=9)
        axes.set_xlabel("nodes, three of which vote", fontsize=8)
        axes.set_xticks(list(by_node_count))
        axes.set_ylim(bottom=0)
    return picture


def _cores_chart(figures: Mapping[str, Any]) -> Any:
    """Draw the cores that each system uses against the rate of tasks that it has achieved."""
    picture = Figure(figsize=(7, 3.6), layout="constrained")
    axes = picture.subplots()
    for system, (label, colour, style) in STEADY_SYSTEMS.items():
        # The figures have names such as `celery_at_50_cores`.
        cases = [name.removesuffix("_rate") for name in figures if name.startswith(system) and name.endswith("_rate")]
        if points := sorted((figures[f"{case}_rate"]["median"], figures[f"{case}_cores"]["median"]) for case in cases):
            axes.plot(*zip(*points, strict=True), label=label, color=colour, linestyle=style, marker="o")
    axes.set(xscale="log", yscale="log", xlabel="tasks per second, submitted one by one", ylabel="cores")
    axes.set_xticks([5, 10, 20, 50, 100, 200, 500])
    axes.set_yticks([0.02, 0.05, 0.1, 0.2, 0.5, 1, 2])
    for axis in (axes.xaxis, axes.yaxis):
        axis.set_major_formatter(lambda value, _: f"{value:g}")
    axes.minorticks_off()
    axes.grid(color="#e8e8e8")
    axes.legend(frameon=False)
    axes.spines[["top", "right"]].set_visible(False)
    return picture


def _format_value(summary: Mapping[str, Any]) -> str:
    value = float(summary["median"])
    return f"{value:,.0f} {summary['unit']}" if value >= 1000 else f"{value:.3g} {summary['unit']}"


def _bars(rows: Sequence[tuple[str, float, str]], colours: Sequence[str], *, from_value: float) -> tuple[Any, Any]:
    """Draw one bar per (label, value, annotation) row on a log scale, and return the picture and its axes."""
    picture = Figure(figsize=(9, 1 + LINE_INCHES * len(rows)), layout="constrained")
    axes = picture.subplots()
    positions = range(len(rows))
    axes.barh(positions, [value - from_value for _, value, _ in rows], left=from_value, color=colours, height=0.7)
    axes.set_xscale("log")
    for set_formatter in (axes.xaxis.set_major_formatter, axes.xaxis.set_minor_formatter):
        set_formatter(lambda value, _: f"{value:,g}")
    axes.tick_params(axis="x", which="both", labelsize=6)
    axes.set_yticks(positions, [label for label, _, _ in rows], fontsize=7)
    axes.invert_yaxis()
    for position, (_, value, text) in zip(positions, rows, strict=True):
        axes.annotate(
            text, (max(value, from_value), position), xytext=(3, 0), textcoords="offset points", va="center", fontsize=6
        )
    axes.margins(x=0.15, y=0.01)
    axes.spines[["top", "right"]].set_visible(False)
    return picture, axes
