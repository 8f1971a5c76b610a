"""Runs Celery scenarios on Redis and on Quorate, and prints the differences. The logs of failed seeds are kept."""

import argparse
import os
import shutil
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from quorate.cluster.local.dev_broker import DevBroker
from tests.clusters import Clusters
from tests.integration.celery_apps.comparison.brokers import PACKAGE, differences


def main():
    parser = argparse.ArgumentParser(prog=f"python -m {PACKAGE}", description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="number of seeds")
    options, failed = parser.parse_args(), []
    with ExitStack() as stack:
        if not (kafka := os.environ.get("QUORATE_KAFKA")):
            broker = DevBroker(Path(stack.enter_context(tempfile.TemporaryDirectory())))
            stack.callback(broker.kill)
            broker.start()
            kafka = broker.bootstrap
        for seed in range(options.seed, options.seed + options.seeds):
            with Clusters(Path(tempfile.mkdtemp(prefix=f"quorate-comparison-{seed}-")), kafka) as clusters:
                report = differences(clusters, seed)
            print(report or f"seed {seed}: no differences", flush=True)
            if report:
                failed.append(seed)
            else:
                shutil.rmtree(clusters.folder)
    print(f"{len(failed)} of {options.seeds} seeds failed: {failed}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
