"""The program that reports a dead node, so that its session is closed immediately (see `node/members/last_will.py`).

`python -m quorate.cluster.client.last_will NODE SESSION ADDRESSES [CA CERTIFICATE]`
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence

from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import QuorateError

WITHIN_S = 10.0  # the lease has expired by then
ATTEMPT_S = 5.0
AGAIN_S = 0.1  # the other node may notice the lost connection a moment later


def main(words: Sequence[str]) -> int:
    node, session, addresses, *files = words
    ca, certificate = files or ("", "")
    deadline = time.monotonic() + WITHIN_S
    with Client(addresses, timeout_s=ATTEMPT_S, ca=ca, certificate=certificate) as client:
        while time.monotonic() < deadline:
            try:
                client.session_ended(node, int(session))
            except QuorateError as error:
                why = str(error)
                time.sleep(AGAIN_S)
            else:
                print(f"closed session {session} of {node} because its process died", file=sys.stderr)
                return 0
    print(f"could not close session {session} of {node}, so it will end when its lease expires: {why}", file=sys.stderr)
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
