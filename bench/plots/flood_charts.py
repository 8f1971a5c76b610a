"""Draws two charts for `bench.lanes`, which floods a node with long tasks while short tasks keep arriving.

The node sorts tasks into four *lanes* by their cost, such as `cpu-short` and `io-long`, so that long tasks do not delay
short ones. During the flood, `sampled` records the state of the node's lanes and worker processes.

`draw_flood` then draws how long each short task waited, and how the worker pools changed. Its `kind` says whether the
long tasks sleep or compute, and is a key of `TITLES`.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.workloads.flood import Flood
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import QuorateError

try:
    import matplotlib
    from matplotlib.figure import Figure

    matplotlib.rcParams |= {"svg.fonttype": "none", "svg.hashsalt": "quorate"}  # real text, reproducible output
except ImportError:
    Figure = None

NOT_INSTALLED = "no picture drawn: matplotlib is not installed (pip install -e '.[bench]')"
TARGET_WAIT_MS = 20.0
OWN_COLOUR = "#1f6f8b"
LANE_COLOURS = {"cpu-short": OWN_COLOUR, "cpu-long": "#c05020", "io-short": "#5aa84f", "io-long": "#8a5ab5"}
LANE_CHANGES_MAX = 6  # how many moves of a task function (handler) to another lane are marked in a chart
LINEAR_UP_TO = 4  # the y-axis of the pools is logarithmic above this value
SAMPLE_EVERY_S = 0.1
TITLES = {"sleep": "the long ones sleep", "burn": "the long ones compute"}


@dataclass(frozen=True, slots=True, kw_only=True)
class LaneSample:
    """The load of one lane. `slots` is how many tasks it may run concurrently."""

    queued: int = 0
    running: int = 0
    slots: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """The state of the node at the monotonic time `at_s`.

    `processes` counts the worker processes by their *form*, which is how they run tasks: "process" (one at a time),
    "threads" or "loop". Workers for long tasks are counted separately, as in "process, long".
    """

    at_s: float
    processes: Mapping[str, int]
    lanes: Mapping[str, LaneSample]


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """A flood, with the node's samples and scheduling decisions. `began_s` and their times are monotonic seconds."""

    flood: Flood
    began_s: float
    samples: Sequence[Sample]
    reasons: Sequence[tuple[float, str, str, str]]  # (time, subject, decision, reason)


@contextlib.contextmanager
def sampled(client: Client) -> Iterator[list[Sample]]:
    """Sample the first node until the block ends, skipping samples that fail."""
    samples: list[Sample] = []
    done = threading.Event()

    def run() -> None:
        while not done.wait(SAMPLE_EVERY_S):
            with contextlib.suppress(QuorateError):
                samples.append(_sample(client))

    thread = threading.Thread(target=run, name="sampler", daemon=True)
    thread.start()
    try:
        yield samples
    finally:
        done.set()
        thread.join()


def _sample(client: Client) -> Sample:
    view = client.lanes()[0]
    forms = (f"{one.form}, long" if one.is_long else one.form for one in view.runners)
    lanes = {one.lane: LaneSample(queued=one.queued, running=one.running, slots=one.slots) for one in view.lanes}
    return Sample(at_s=time.monotonic(), processes=Counter(forms), lanes=lanes)


def reasons(client: Client) -> list[tuple[float, str, str, str]]:
    """Return the first node's recent decisions as (monotonic seconds, subject, decision, reason)."""
    to_monotonic_s = time.monotonic() - time.time()
    return [
        (one.at_ms / 1000 + to_monotonic_s, one.subject, one.decision, one.why)
        for one in client.lanes(with_reasons=True)[0].reasons
    ]


def draw_flood(run: Run, kind: str, where: Path) -> str:
    """Write both charts into `where`, and return a message for the user."""
    if Figure is None:
        return NOT_INSTALLED
    where.mkdir(parents=True, exist_ok=True)
    paths = []
    for what, picture in (("waits", _waits_chart(run, kind)), ("pools", _pools_chart(run, kind))):
        paths.append(where / f"flood-{what}-{kind}.svg")
        picture.savefig(paths[-1], metadata={"Date": None})
    return f"pictures: {', '.join(map(str, paths))}"


def _waits_chart(run: Run, kind: str) -> Any:
    """Draw the wait of each short task above the queue length of each lane."""
    picture = Figure(figsize=(8, 4.2), layout="constrained")
    upper, lower = picture.subplots(2, 1, sharex=True, height_ratios=(3, 1))
    shorts = run.flood.shorts
    waits_ms = [wait * 1000 for _, wait in shorts]
    upper.scatter([at for at, _ in shorts], waits_ms, s=8, color=OWN_COLOUR, label="a short task")
    upper.axhline(TARGET_WAIT_MS, color="black", linewidth=0.6, linestyle=":")
    upper.set_yscale("log")
    for set_formatter in (upper.yaxis.set_major_formatter, upper.yaxis.set_minor_formatter):
        set_formatter(lambda value, _: f"{value:g}")
    upper.tick_params(which="minor", labelsize=6)
    upper.set_ylabel("waited, ms", fontsize=8)
    upper.set_title(f"10 short tasks a second and 200 of a second's length at once: {TITLES[kind]}", fontsize=9)
    _legend(upper)
    _draw_lane_lines(lower, run, lambda lane: lane.queued)
    lower.set_ylabel("queued", fontsize=8)
    _add_time_axis((upper, lower), run)
    return picture


def _pools_chart(run: Run, kind: str) -> Any:
    """Draw the slots and running tasks of each lane, and the number of worker processes of each form."""
    picture = Figure(figsize=(8, 5.0), layout="constrained")
    upper, middle, lower = picture.subplots(3, 1, sharex=True)
    _draw_lane_lines(upper, run, lambda lane: lane.slots)
    upper.set_ylabel("slots", fontsize=8)
    upper.set_title(f"the pools meanwhile: {TITLES[kind]}", fontsize=9)
    _draw_lane_lines(middle, run, lambda lane: lane.running)
    middle.set_ylabel("running", fontsize=8)
    for axes in (upper, middle):  # the values range from two to two hundred
        axes.set_yscale("symlog", linthresh=LINEAR_UP_TO)
        axes.yaxis.set_major_formatter(lambda value, _: f"{value:g}")
    forms = sorted({form for sample in run.samples for form in sample.processes})
    for form in forms:
        counts = [sample.processes.get(form, 0) for sample in run.samples]
        lower.step(_sample_times(run), counts, where="post", linewidth=1.2, label=form)
    lower.set_ylabel("processes", fontsize=8)
    lower.set_ylim(bottom=0)
    _legend(lower)
    _add_time_axis((upper, middle, lower), run)
    return picture


def _draw_lane_lines(axes: Any, run: Run, number: Callable[[LaneSample], int]) -> None:
    """Draw a line for each lane that ever had tasks. `number` selects the value to plot."""
    for lane, colour in LANE_COLOURS.items():
        lane_samples = [sample.lanes.get(lane, LaneSample()) for sample in run.samples]
        if any(one.queued or one.running for one in lane_samples):
            axes.step(_sample_times(run), [number(one) for one in lane_samples], where="post", color=colour, label=lane)
    axes.set_ylim(bottom=0)
    _legend(axes)


def _legend(axes: Any) -> None:
    axes.legend(fontsize=7, frameon=False, loc="center left", bbox_to_anchor=(1.0, 0.5))


def _sample_times(run: Run) -> list[float]:
    samples: Sequence[Sample] = run.samples
    return [sample.at_s - run.began_s for sample in samples]


def _add_time_axis(all_axes: Iterable[Any], run: Run) -> None:
    """Add the shared time axis, and mark the times at which the node assigned a handler to a lane."""
    changes = [
        (at_s - run.began_s, f"{subject.removeprefix('handler ')} {decision.removeprefix('assign ')}")
        for at_s, subject, decision, _ in run.reasons
        if subject.startswith("handler") and decision.startswith("assign to ") and at_s >= run.began_s
    ][:LANE_CHANGES_MAX]
    for number, axes in enumerate(all_axes):
        for at, text in changes:
            axes.axvline(at, color="#888888", linewidth=0.7, linestyle="--")
            if number == 0:
                axes.annotate(
                    text, (at, 0.97), xycoords=("data", "axes fraction"), fontsize=6, rotation=90, va="top", ha="right"
                )
        axes.tick_params(labelsize=8)
        axes.spines[["top", "right"]].set_visible(False)
    axes.set_xlim(0, run.flood.ended)
    axes.set_xlabel("seconds since the flood", fontsize=8)
