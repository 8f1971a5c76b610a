"""What nodes tell one another every second beside the log: name, lanes, what they have in hand and how far it is (pure).

JSON, so that a neighbouring version reads what it knows and passes over the rest. Bounded: a node with more in hand tells of the tasks
that it has had for longest and of the progress that is newest; another one is shown as waiting, as before it was fetched.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from quorate.cluster.engine.load.admission import LaneLoad
from quorate.cluster.engine.members.missing_handlers import ParkedSeen
from quorate.cluster.values.task import ProgressView

KEYS_MAX = 500  # 10 kB a second to each peer
PROGRESS_MAX = 100
HANDLERS_MAX = 1000
PARAMETERS_CHARACTERS_MAX = 20_000  # of all handlers; what is not told is taken to fit any call
NOTE_CHARACTERS_MAX = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeNews:
    """`in_hand`: keys that run there or wait in its executor. `handlers`: what it can run. `parameters`: what they can be called with, as
    far as that is known. `modules`: where they are defined. `reads`: lane and priority -> partitions."""

    name: str = ""
    api: str = ""
    lanes: Mapping[str, LaneLoad] = field(default_factory=dict)
    in_hand: Sequence[int] = ()
    progress: Mapping[int, ProgressView] = field(default_factory=dict)
    handlers: Sequence[str] = ()
    parameters: Mapping[str, str] = field(default_factory=dict)
    modules: Mapping[str, str] = field(default_factory=dict)
    reads: Mapping[str, Sequence[int]] = field(default_factory=dict)
    parked: ParkedSeen = field(default_factory=ParkedSeen)
    knows_zones: bool = True  # false before 0.3, whose clients cannot decode a result with time zones


def encode_news(news: NodeNews) -> bytes:
    told = {
        "name": news.name,
        "api": news.api,
        "zones": news.knows_zones,
        "lanes": {lane: [load.slots, load.mean_s] for lane, load in news.lanes.items()},
        "handlers": list(news.handlers[:HANDLERS_MAX]),
        "parameters": _bounded(news.parameters),
        "modules": _bounded(news.modules),
        "reads": {topic: list(partitions) for topic, partitions in news.reads.items()},
        "parked": [dict(list(news.parked.tasks.items())[:HANDLERS_MAX]), news.parked.partitions],
        "in_hand": list(news.in_hand[:KEYS_MAX]),
        "progress": [
            [key, one.done, one.total, one.note[:NOTE_CHARACTERS_MAX]]
            for key, one in list(news.progress.items())[-PROGRESS_MAX:]
        ],
    }
    return json.dumps(told, separators=(",", ":")).encode()


def _bounded(parameters: Mapping[str, str]) -> dict[str, str]:
    told: dict[str, str] = {}
    room = PARAMETERS_CHARACTERS_MAX
    for name, text in parameters.items():
        room -= len(name) + len(text)
        if room < 0:
            break
        told[name] = text
    return told


def decode_news(status: bytes) -> NodeNews:
    """Empty news for what is none: a peer that has just started, or of a strange version."""
    try:
        told = json.loads(status or b"{}")
        return NodeNews(
            name=str(told.get("name", "")),
            api=str(told.get("api", "")),
            lanes={
                str(lane): LaneLoad(slots=int(slots), mean_s=float(mean_s))
                for lane, (slots, mean_s) in told.get("lanes", {}).items()
            },
            handlers=tuple(str(name) for name in told.get("handlers", ())),
            parameters={str(name): str(text) for name, text in told.get("parameters", {}).items()},
            modules={str(name): str(text) for name, text in told.get("modules", {}).items()},
            reads={
                str(topic): tuple(int(partition) for partition in partitions)
                for topic, partitions in told.get("reads", {}).items()
            },
            knows_zones=bool(told.get("zones", not told)),
            parked=_parked(*told.get("parked", ({}, 0))),
            in_hand=tuple(int(key) for key in told.get("in_hand", ())),
            progress={
                int(key): ProgressView(done=float(done), total=None if total is None else float(total), note=str(note))
                for key, done, total, note in told.get("progress", ())
            },
        )
    except (ValueError, TypeError, AttributeError):
        return NodeNews()


def _parked(tasks: Mapping[str, int], partitions: int) -> ParkedSeen:
    return ParkedSeen({str(name): int(count) for name, count in tasks.items()}, int(partitions))
