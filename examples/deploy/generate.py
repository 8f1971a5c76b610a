"""Writes the files in this folder that derive from others. Run `make manifest`; a test checks that they are current."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from quorate.cluster.kafka.topics.topic_admin import size_limit_settings
from quorate.cluster.kafka.topics.topic_rules import MIN_IN_SYNC, SIZE_LIMIT, wanted_settings
from quorate.cluster.node.topics.topic_upkeep import HISTORY_S
from quorate.cluster.values.log.topics import (
    all_topics,
    history_topic,
    logs_topic,
    owner_topic,
    partitions_of,
    results_topic,
)
from quorate.cluster.values.settings import NodeSettings

FOLDER = Path(__file__).parent
VOTER_COUNTS = (1, 3, 5, 7)
HEADER = """\
# Generated from chart/ and values.yaml by `make manifest`, for the namespace `shop`.
# docs/operate/kubernetes.md, "Without Helm", says what to adapt and how to create the two Secrets.
"""
# A generated key or token must not be committed, so the manifest names Secrets that the user creates.
SETTINGS = "tls.secret=quorate-tls,tokens.secret=quorate-tokens"


def topics() -> str:
    """Return the partitions and settings of each topic. The chart adds those that depend on its values."""
    defaults = NodeSettings(listen="", data_dir=Path())
    retention = {
        history_topic(""): size_limit_settings(defaults.history_mb * 1_000_000, HISTORY_S),
        logs_topic(""): size_limit_settings(defaults.logs_mb * 1_000_000, HISTORY_S),
        results_topic(""): {"retention.bytes": "-1"},
    }
    lines = []
    for topic in (*all_topics(""), owner_topic("")):
        config = wanted_settings(topic, replicas=3) | retention.get(topic, {})
        for name in (MIN_IN_SYNC, SIZE_LIMIT):  # the broker's default size limit is higher
            config.pop(name, None)
        partitions = {voters: partitions_of(topic, voters) for voters in VOTER_COUNTS}
        lines.append(f'  "{topic[1:]}": {json.dumps({"partitions": partitions, "config": config})}')
    return "{\n" + ",\n".join(lines) + "\n}\n"


def manifest() -> str:
    command = f"helm template quorate chart --namespace shop --values values.yaml --set {SETTINGS}"
    rendered = subprocess.run(command.split(), cwd=FOLDER, stdout=subprocess.PIPE, text=True, check=True).stdout
    return HEADER + "".join(f"{line.rstrip()}\n" for line in rendered.splitlines() if line.strip())


def generated_files() -> Iterator[tuple[Path, str]]:
    alerts = (FOLDER.parent / "monitoring/alerts.yml").read_text()
    yield FOLDER / "chart/alerts.yml", f"# Copied from examples/monitoring by `make manifest`.\n{alerts}"
    yield FOLDER / "chart/topics.json", topics()
    yield FOLDER / "kubernetes.yaml", manifest()


if __name__ == "__main__":
    for path, text in generated_files():
        path.write_text(text)
