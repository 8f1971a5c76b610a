"""The entry point of the `quorate` command. It handles Ctrl-C during the imports."""

from __future__ import annotations

import sys

from quorate.cluster.cli.first_process import fork_if_pid_1


def main() -> None:
    fork_if_pid_1()
    try:
        from quorate.cluster.cli.main import run
    except KeyboardInterrupt:
        sys.exit("interrupted")
    run()
