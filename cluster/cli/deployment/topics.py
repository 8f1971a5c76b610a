"""`quorate topics`: checks the cluster's Kafka topics, and prints a table or the commands that correct them."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, reporting_errors
from quorate.cluster.cli.tables import new_table, print_table
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.values.configuration.kafka_properties import kafka_access, properties_of_environment
from quorate.cluster.values.definition import help_of
from quorate.cluster.values.settings import NodeSettings

if TYPE_CHECKING:
    from quorate.cluster.kafka.topics.topic_survey import TopicState

ALL_CORRECT = "all topics are configured correctly"
KafkaConfigOption = Annotated[
    Path | None, typer.Option(envvar="QUORATE_KAFKA_CONFIG", help=help_of(NodeSettings, "kafka_config"))
]
PrefixOption = Annotated[str, typer.Option(envvar="QUORATE_PREFIX", help=help_of(NodeSettings, "prefix"))]


def topics(
    kafka: Annotated[str, typer.Option(envvar="QUORATE_KAFKA", help=help_of(NodeSettings, "kafka"))] = "",
    kafka_config: KafkaConfigOption = None,
    prefix: PrefixOption = "quorate",
    nodes: Annotated[int, typer.Option(min=1, help="Number of voters that the cluster has or will have.")] = 3,
    as_commands: Annotated[
        bool, typer.Option("--commands", help="Print the Kafka CLI commands that create or correct the topics.")
    ] = False,
    json_output: JsonOption = False,
) -> None:
    """Check that the cluster's Kafka topics exist and are configured correctly. Changes nothing.

    Exits with status 1 if an existing topic needs a change, unless --commands is given.
    """
    # Imported late so that other commands start faster without Kafka.
    from quorate.cluster.kafka.topics.topic_survey import commands, survey

    with reporting_errors():
        access = kafka_access(kafka, kafka_config, properties_of_environment(os.environ))
        surveyed = survey(access, prefix, nodes=nodes)
    if as_commands:
        for line in commands(access, surveyed):
            echo(line)
        return
    if json_output:
        print_json([asdict(topic) for topic in surveyed])
    else:
        _print_topics(surveyed)
    if any(topic.is_wrong for topic in surveyed):
        raise typer.Exit(EXIT_FAILED)


def _print_topics(surveyed: Sequence[TopicState]) -> None:
    from quorate.cluster.kafka.topics.topic_rules import OPTIONAL

    wrong = sum(not topic.is_good for topic in surveyed)
    title = f"{wrong} of {len(surveyed)} topics need changes: see --commands" if wrong else ALL_CORRECT
    table = new_table("topic", "partitions", "replicas", wrapped=["changes needed"], title=title)
    for topic in surveyed:
        # `to_have` is the minimum number of partitions, and `to_set` has the topic settings to correct.
        changes = [f"{topic.to_have} partitions"] if topic.lacks_partitions else []
        if topic.lacks_replicas:
            changes.append(
                f"{topic.copies_wanted} replicas{'' if topic.reassignment else ' (start all brokers first)'}"
            )
        changes += [
            f"{name}={value}{' (optional)' if name in OPTIONAL else ''}" for name, value in topic.to_set.items()
        ]
        # `unknown` says why the topic's settings could not be read, if so.
        needed = "missing" if topic.is_missing else topic.unknown or ", ".join(changes)
        table.add_row(topic.topic, str(topic.partitions), str(topic.copies), needed)
    print_table(table)
