"""The program that reports a dead node to the other nodes, so that they take over its tasks immediately.

When a node dies, the other nodes must normally wait for the lease of its session to expire. A helper process that
outlives the node runs this program to close the session earlier (`node/members/last_will.py`):

`python -m quorate.cluster.client.last_will NODE SESSION ADDRESSES TOKENS [CA CERTIFICATE]`

NODE is the dead node's Raft address, and ADDRESSES are the API addresses to report to. TOKENS is the node's
`--api-tokens` file, or empty.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.values.configuration.api_roles import read_callers
from quorate.cluster.values.errors import QuorateError
from quorate.executor.internal_api import read_text_file

DEADLINE_S = 10.0  # the lease has expired by then
ATTEMPT_S = 5.0
RETRY_S = 0.1  # the other node may notice the lost connection a moment later


def main(arguments: Sequence[str]) -> int:
    node, session, addresses, tokens, *files = arguments
    ca, certificate = files or ("", "")
    token = read_callers(read_text_file(Path(tokens)), tokens)[0].token if tokens else ""

    with Client(addresses, timeout_s=ATTEMPT_S, token=token, ca=ca, certificate=certificate) as client:
        for _ in polling(DEADLINE_S, RETRY_S):
            try:
                client.session_ended(node, int(session))
            except QuorateError as error:
                last_error = str(error)
            else:
                print(f"closed session {session} of {node} because its process died", file=sys.stderr)
                return 0
    print(
        f"could not close session {session} of {node}, so it will end when its lease expires: {last_error}",
        file=sys.stderr,
    )
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
