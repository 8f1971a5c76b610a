"""Where the command `quorate` begins: imports take half a second, and Ctrl-C may come meanwhile."""

from __future__ import annotations

import sys

from quorate.cluster.cli.first_process import divide_duties


def main() -> None:
    divide_duties()
    try:
        from quorate.cluster.cli.main import app
    except KeyboardInterrupt:
        sys.exit("interrupted")
    app()
