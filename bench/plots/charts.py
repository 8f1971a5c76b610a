"""Draws the benchmark results: figures against their targets, comparisons with other systems, and the leader's cost."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from bench.plots.flood_charts import NOT_INSTALLED, OWN_COLOUR, Figure

MISSED_COLOUR = "#c05020"
PEER_COLOUR = "#b0b0b0"
LINE_INCHES = 0.2
AT_MOST_TIMES = 1000.0  # caps the bar of a time that is close to zero


def draw(reports: Sequence[Mapping[str, Any]], where: Path) -> str:
    """Write the charts into `where`, and return a message for the user."""
    if Figure is None:
        return NOT_INSTALLED
    pictures = {"targets.svg": _targets(reports), "peers.svg": _peers(reports)}
    for report in reports:
        if report["bench"] == "scale":
            pictures["leader.svg"] = _leader(report["figures"])
    for name, picture in pictures.items():
        picture.savefig(where / name, metadata={"Date": None})
    return f"charts: {', '.join(str(where / name) for name in pictures)}"


def times_better(of: Mapping[str, Any]) -> float:
    """Return the factor by which a figure beats its target. Below 1, the target is missed."""
    value, target = float(of["median"]), float(of["target"])
    if value == target:
        return 1.0
    better, worse = (target, value) if of["at_most"] else (value, target)
    return min(AT_MOST_TIMES, better / worse) if worse else AT_MOST_TIMES


def _targets(reports: Sequence[Mapping[str, Any]]) -> Any:
    rows = [
        (f"{report['bench']}: {name}", times_better(of), _words(of))
        for report in reports
        for name, of in report["figures"].items()
        if of["median"] is not None and of["target"]
    ]
    picture, axes = _bars(rows, [OWN_COLOUR if times >= 1 else MISSED_COLOUR for _, times, _ in rows], from_value=1.0)
    axes.axvline(1.0, color="black", linewidth=0.8)
    axes.set_title("times as good as its target; left of the line it is missed", fontsize=9)
    return picture


def _peers(reports: Sequence[Mapping[str, Any]]) -> Any:
    """Draw the figures that other systems report under the same name."""
    rows, colours = [], []
    for report in reports:
        shared = {name for of_peer in report["peers"].values() for name in of_peer} & set(report["figures"])
        for name in sorted(shared):
            sides = {"Quorate": report["figures"], **report["peers"]}
            for who, figures in sides.items():
                of = figures.get(name)
                if of and of["median"]:
                    rows.append((f"{name}: {who}", float(of["median"]), _words(of)))
                    colours.append(OWN_COLOUR if who == "Quorate" else PEER_COLOUR)
    picture, axes = _bars(rows, colours, from_value=min([value for _, value, _ in rows], default=1.0) / 2)
    axes.set_title("beside others on the same machine, in the same rounds", fontsize=9)
    return picture


def _leader(figures: Mapping[str, Any]) -> Any:
    """Draw the leader's CPU use against the number of nodes."""
    picture = Figure(figsize=(8, 3), layout="constrained")
    sides = {"idle_cores_of_leader": ("at rest, percent of a core", 100.0), "cpu_us_of_leader": ("for a task, us", 1.0)}
    for axes, (name, (title, times)) in zip(picture.subplots(1, 2), sides.items(), strict=True):
        found = {
            int(figure.removeprefix(f"{name}_").removesuffix("_nodes")): of
            for figure, of in figures.items()
            if figure.startswith(name) and of["median"] is not None
        }
        medians = [of["median"] * times for of in found.values()]
        reach = [[(of["median"] - of["min"]) * times for of in found.values()]]
        reach.append([(of["max"] - of["median"]) * times for of in found.values()])
        axes.errorbar(list(found), medians, yerr=reach, color=OWN_COLOUR, marker="o", capsize=3)
        axes.set_title(f"the leader {title}", fontsize=9)
        axes.set_xlabel("nodes, three of which vote", fontsize=8)
        axes.set_xticks(list(found))
        axes.set_ylim(bottom=0)
    return picture


def _words(of: Mapping[str, Any]) -> str:
    value = float(of["median"])
    return f"{value:,.0f} {of['unit']}" if value >= 1000 else f"{value:.3g} {of['unit']}"


def _bars(rows: Sequence[tuple[str, float, str]], colours: Sequence[str], *, from_value: float) -> tuple[Any, Any]:
    picture = Figure(figsize=(9, 1 + LINE_INCHES * len(rows)), layout="constrained")
    axes = picture.subplots()
    places = range(len(rows))
    axes.barh(places, [value - from_value for _, value, _ in rows], left=from_value, color=colours, height=0.7)
    axes.set_xscale("log")
    for numbers in (axes.xaxis.set_major_formatter, axes.xaxis.set_minor_formatter):
        numbers(lambda value, _: f"{value:,g}")
    axes.tick_params(axis="x", which="both", labelsize=6)
    axes.set_yticks(places, [label for label, _, _ in rows], fontsize=7)
    axes.invert_yaxis()
    for place, (_, value, text) in zip(places, rows, strict=True):
        axes.annotate(
            text, (max(value, from_value), place), xytext=(3, 0), textcoords="offset points", va="center", fontsize=6
        )
    axes.margins(x=0.15, y=0.01)
    axes.spines[["top", "right"]].set_visible(False)
    return picture, axes
