"""Fill a peer's queue. This runs in the peer's environment, so it may import only the peer and the standard library.

Usage: `python -m bench.peers.submitter bench.peers.NAME COUNT`
"""

from __future__ import annotations

import importlib
import sys
from concurrent.futures import ThreadPoolExecutor

THREADS = 4


def main() -> None:
    peer, count = importlib.import_module(sys.argv[1]), int(sys.argv[2])
    with ThreadPoolExecutor(THREADS) as threads:
        for _ in threads.map(lambda _: peer.submit(), range(count)):
            pass


if __name__ == "__main__":
    main()
