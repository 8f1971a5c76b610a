"""Reads, writes and locks `cluster.json`, which records a local cluster's settings, ports and processes.

A PID is trusted only together with its start time, because another process may reuse it.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Generator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import psutil

from quorate.cluster.atomic_files import replace_file
from quorate.cluster.local.file_lock import exclusive_lock
from quorate.cluster.local.processes import running_process
from quorate.cluster.values.errors import QuorateError, SettingsError, Unavailable
from quorate.cluster.values.settings import RESULT_TTL_S
from quorate.executor import Guarantee

LOCK_S = 90.0  # longer than one `up` usually takes
LOG_TAIL_BYTES = 4096
SHELL_FILE = "cluster.env"

NodeState = dict[str, Any]
# Defaults for fields that the files of 0.1 to 0.6 may lack.
FIELD_DEFAULTS = {
    "guarantee": Guarantee.AT_LEAST_ONCE.value,
    "result_ttl_s": RESULT_TTL_S,
    "kafka_config": None,
    "voters": 0,
    "celery_app": "",
    "celery_queues": [],
    "worker_count": 0,
    "worker_programs": [],
}


class LocalClusterError(QuorateError):
    """A local cluster could not be started. If a process failed, the message includes the path of its log."""


def read_state(directory: Path) -> dict[str, Any]:
    """Return the contents of `cluster.json`. Raises `SettingsError` if it is missing, damaged or too new."""
    path = directory / "cluster.json"
    try:
        state: dict[str, Any] = {**FIELD_DEFAULTS, **json.loads(path.read_text(encoding="utf-8"))}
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


def write_state(directory: Path, state: dict[str, Any]) -> None:
    """Write `cluster.json` atomically, so that a killed `up` cannot leave a partial file."""
    replace_file(directory / "cluster.json", (json.dumps(state, indent=1) + "\n").encode())


@contextmanager
def locked(directory: Path) -> Generator[None, None, None]:
    """Lock the directory against other commands, in any process. Raises `Unavailable` after `LOCK_S`."""
    with ExitStack() as stack:
        try:
            directory.mkdir(parents=True, exist_ok=True)
            stack.enter_context(exclusive_lock(directory / "cluster.lock", LOCK_S))
        except TimeoutError:
            raise Unavailable(f"another command is using {directory}: try again later") from None
        except OSError as error:
            raise SettingsError(f"--dir {directory} cannot be used: {error.strerror}") from None
        yield


def description_of(state: dict[str, Any]) -> dict[str, Any]:
    """Return the object that `quorate up --json` prints."""
    public_fields = ("name", "pid", "peer", "api", "web", "data_dir")
    workers = [{field: one[field] for field in ("name", "pid", "log")} for one in state["worker_programs"]]
    return {
        "kafka": state["kafka"],
        "broker_pid": state["broker_pid"],
        "nodes": [{field: node[field] for field in public_fields} for node in state["nodes"]],
        **({"workers": workers} if workers else {}),
    }


def programs_of(state: dict[str, Any]) -> list[NodeState]:
    """Return the nodes and the workers. Each has a `name`, a `pid` and a `create_time`."""
    return [*state["nodes"], *state["worker_programs"]]


def log_of(program: NodeState) -> Path:
    return Path(program["log"]) if "log" in program else Path(program["data_dir"]) / "node.log"


def modules_of(state: dict[str, Any]) -> list[str]:
    """Return the names of the modules that the nodes or the workers load."""
    return [*state["handlers"], *filter(None, [state["celery_app"].partition(":")[0]])]


def api_addresses(directory: Path) -> str:
    """Return the comma-separated API addresses of a local cluster. Raises `Unavailable` if no node is running."""
    nodes = read_state(directory)["nodes"]
    if not any(map(is_running, nodes)):
        raise Unavailable(f"the cluster in {directory} is not running: start it with `quorate up --dir {directory}`")
    return ",".join(node["api"] for node in nodes)


def write_shell_variables(directory: Path, state: dict[str, Any]) -> None:
    """Write the file that a shell can source, so that its commands and programs find the cluster."""
    addresses = ",".join(node["api"] for node in state["nodes"])
    replace_file(directory / SHELL_FILE, f"export QUORATE_API={shlex.quote(addresses)}\n".encode())


def node_named(state: dict[str, Any], name: str) -> NodeState:
    """Return the node with this name. Raises `SettingsError`, which lists the valid names."""
    for node in state["nodes"]:
        if node["name"] == name:
            found: NodeState = node
            return found
    known = ", ".join(node["name"] for node in state["nodes"])
    raise SettingsError(f"the local cluster has no node {name!r}; its nodes are {known}")


def is_running(node: NodeState) -> bool:
    """Return whether the node's process is alive, and is neither a zombie nor another process with its PID."""
    return process_of(node) is not None


def process_of(node: NodeState) -> psutil.Process | None:
    return running_process(node["pid"] or 0, node["create_time"])


def last_log_line(node: NodeState) -> str:
    """Return the last line and the path of a node's or worker's log, for an error message."""
    path = log_of(node)
    try:
        with path.open("rb") as log:
            log.seek(max(0, os.path.getsize(path) - LOG_TAIL_BYTES))
            lines = log.read().decode(errors="replace").strip().splitlines()
    except OSError:
        lines = []
    return f"{lines[-1] if lines else 'no log output'} (log: {path})"
