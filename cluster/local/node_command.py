"""Builds the command lines of a local cluster's nodes and workers from `cluster.json`."""

from __future__ import annotations

import sys
from itertools import chain
from typing import Any

from quorate.cluster.local.cluster_file import NodeState

QUORATE = (sys.executable, "-m", "quorate.cluster.cli.main")  # the `quorate` command of this installation
HOST = "127.0.0.1"  # all nodes bind this host, whatever address they advertise


def node_command(state: dict[str, Any], node: NodeState, take_over_topics: str = "") -> list[str]:
    """Return the command that starts `node`. `state` is the contents of `cluster.json`."""
    voters = state["nodes"][: state["voters"] or None]  # 0 means that all nodes vote
    options = {
        "--listen": node["peer"],
        "--bind": HOST,
        "--peers": ",".join(voter["peer"] for voter in voters),
        "--kafka": node.get("kafka") or state["kafka"],
        **({} if state["worker_count"] else _code_options(state)),
        "--data-dir": node["data_dir"],
        "--api": node["api"],
        "--prefix": state["prefix"],
        "--name": node["name"],
        "--workers": str(node.get("workers") or state["workers"]),
        "--guarantee": state["guarantee"],
        "--result-ttl-s": str(state["result_ttl_s"]),
    }
    if node["web"] is not None:
        options["--probes"] = node["web"].removeprefix("http://")
    if state["kafka_config"] is not None:
        options["--kafka-config"] = state["kafka_config"]
    if take_over_topics:
        options["--take-over-topics"] = take_over_topics
    join = [] if node in voters else ["--join"]
    return [*QUORATE, "node", *chain.from_iterable(options.items()), *join]


def worker_command(state: dict[str, Any], worker: NodeState) -> list[str]:
    """Return the command that starts one of the `worker_programs`."""
    addresses = ",".join(node["api"] for node in state["nodes"])
    options = {"--api": addresses, "--name": worker["name"], **_code_options(state)}
    return [*QUORATE, "worker", *chain.from_iterable(options.items())]


def _code_options(state: dict[str, Any]) -> dict[str, str]:
    options = {"--handlers": ",".join(state["handlers"])}
    if state["celery_app"]:
        options["--celery-app"] = state["celery_app"]
    if state["celery_queues"]:
        options["--celery-queues"] = ",".join(state["celery_queues"])
    return options
