"""Runs the rows of a comparison with Celery, one system after another, and prints their figures."""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.harness.deployments import Broker, Deployment, System, deployed, running_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.peers.environments import PeerMissing

Figures = dict[str, float]


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """A benchmark that measures each of its systems in the same way.

    Attributes:
        systems: The systems by the name of their row.
        slots: The slots of each of the three machines.
        measure: Returns the figures of a row, given its name, its running system and the command-line options.
        units: The unit of each field.
        targets: Upper bounds, by the name of the figure: its row and its field.
        ratios: The fields that Quorate's rows also report relative to the row `baseline`.
        jvm_options: For the Kafka brokers, instead of those of a development broker.
    """

    name: str
    systems: Mapping[str, System]
    slots: int
    measure: Callable[[str, Deployment, argparse.Namespace], Figures]
    units: Mapping[str, str]
    targets: Mapping[str, float]
    ratios: tuple[str, ...] = ()
    baseline: str = ""
    jvm_options: Sequence[str] | None = None

    def parser(self, description: str | None) -> argparse.ArgumentParser:
        parser = bench_options(description)
        parser.add_argument("--only", nargs="+", choices=self.systems, default=[*self.systems], help="these rows only")
        parser.add_argument("--rounds", type=int, default=1, help="measure every row this often, and report medians")
        return parser

    def run(self, options: argparse.Namespace) -> None:
        """Measure the chosen rows and print the report."""
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped, as after Ctrl-C
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # or every new worker process compiles its modules again
        directory = disk_directory(options.directory)
        values: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
        try:
            for number in range(options.rounds):
                for row, figures in self.with_ratios(self.one_round(directory / str(number), options)).items():
                    for field, value in figures.items():
                        values[row, field].append(value)
        finally:
            shutil.rmtree(directory, ignore_errors=True)
        summary = {
            f"{row}_{field}": figure(
                samples, self.units.get(field, "ratio"), self.targets.get(f"{row}_{field}"), at_most=True
            )
            for (row, field), samples in values.items()
        }
        print_report(self.name, options.rounds, summary, as_json=options.json)

    def one_round(self, directory: Path, options: argparse.Namespace) -> dict[str, Figures]:
        """Measure the rows broker by broker, so that no idle server of another system uses the cores."""
        found = {}
        for broker in Broker:
            if not (
                rows := [row for row, each in self.systems.items() if each.broker is broker and row in options.only]
            ):
                continue
            try:
                with running_broker(broker, directory / "brokers" / broker.name, self.jvm_options) as new_queues:
                    for row in rows:
                        print(f"measuring {row}", file=sys.stderr)
                        try:
                            with deployed(self.systems[row], new_queues, directory / row, self.slots) as deployment:
                                found[row] = self.measure(row, deployment, options)
                        except PeerMissing as error:
                            print(f"{row} was not measured: {error}", file=sys.stderr)
            except PeerMissing as error:
                for row in rows:
                    print(f"{row} was not measured: {error}", file=sys.stderr)
        return found

    def with_ratios(self, found: Mapping[str, Figures]) -> dict[str, Figures]:
        """Add a field `FIELD_ratio` for each of `ratios` to the rows that run on Quorate, if the baseline was measured."""
        baseline = found.get(self.baseline, {})
        return {
            row: figures
            | {
                f"{field}_ratio": figures[field] / baseline[field]
                for field in self.ratios
                if baseline and self.systems[row].broker is Broker.QUORATE
            }
            for row, figures in found.items()
        }
