"""cluster.json: what a local cluster remembers of its ports and processes (shell).

A pid is believed only together with its start time: after a reboot it may be another's.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import psutil

from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.settings import RESULT_TTL_S
from quorate.executor import Guarantee

START_TIME_SLACK_S = 1.0  # resolution of the kernel's start time

NodeState = dict[str, Any]
ADDED = {
    "guarantee": Guarantee.AT_LEAST_ONCE.value,
    "result_ttl_s": RESULT_TTL_S,
    "kafka_config": None,
    "voters": 0,
}  # fields that the file lacked at first


def read_state(directory: Path) -> dict[str, Any]:
    """cluster.json. Raises `SettingsError` when it is missing or not ours."""
    path = directory / "cluster.json"
    try:
        state: dict[str, Any] = {**ADDED, **json.loads(path.read_text(encoding="utf-8"))}
        if state["format"] != 1:
            raise SettingsError(
                f"{path} has format {state['format']}, which a newer version of Quorate wrote: upgrade Quorate"
            )
        return state
    except OSError:
        raise SettingsError(
            f"there is no local cluster in {directory}: start one with `quorate up --dir {directory}`"
        ) from None
    except (ValueError, KeyError, TypeError):
        raise SettingsError(f"{path} is damaged: move it away and run `quorate up` again") from None


def description_of(state: dict[str, Any]) -> dict[str, Any]:
    """The object that `quorate up --json` prints."""
    shown = ("name", "pid", "peer", "api", "web", "data_dir")
    return {
        "kafka": state["kafka"],
        "broker_pid": state["broker_pid"],
        "nodes": [{field: node[field] for field in shown} for node in state["nodes"]],
    }


def api_addresses(directory: Path) -> str:
    """For `Client`: all nodes of the local cluster in `directory`. Raises `Unavailable` when none of them runs."""
    nodes = read_state(directory)["nodes"]
    if not any(map(is_running, nodes)):
        raise Unavailable(f"the cluster in {directory} is not running: start it with `quorate up --dir {directory}`")
    return ",".join(node["api"] for node in nodes)


def named(state: dict[str, Any], name: str) -> NodeState:
    """Raises `SettingsError` that lists the names."""
    for node in state["nodes"]:
        if node["name"] == name:
            found: NodeState = node
            return found
    known = ", ".join(node["name"] for node in state["nodes"])
    raise SettingsError(f"the local cluster has no node {name!r}; its nodes are {known}")


def is_running(node: NodeState) -> bool:
    """The process that we started, not another one under its pid, nor its corpse."""
    if not node["pid"]:
        return False
    try:
        process = psutil.Process(node["pid"])
        same = abs(process.create_time() - node["create_time"]) < START_TIME_SLACK_S
        return bool(same and process.status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


def process_of(node: NodeState) -> psutil.Process:
    """Of a node that runs."""
    return psutil.Process(node["pid"])


def last_words(node: NodeState) -> str:
    """The last line of the node's log, for an error."""
    path = Path(node["data_dir"]) / "node.log"
    try:
        with path.open("rb") as log:
            log.seek(max(0, os.path.getsize(path) - 4096))
            lines = log.read().decode(errors="replace").strip().splitlines()
    except OSError:
        lines = []
    return f"{lines[-1] if lines else 'no log output'} (log: {path})"
