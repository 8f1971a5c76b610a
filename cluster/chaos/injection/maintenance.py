"""Performs operator actions during a fault: a rolling restart or a membership change.

In a chaos run, an action starts together with a fault, in its own thread, and each step has a deadline. The next fault
waits for the action to finish. `sandbox` is the run's temporary cluster.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import assert_never

from quorate.cluster.chaos.injection.plan import Maintenance
from quorate.cluster.chaos.sandbox import Sandbox
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import QuorateError, Unavailable

STEP_TIMEOUT_S = 90.0  # covers the longest fault, the start of all nodes, and 30 s for the cluster to recover
ATTEMPT_TIMEOUT_S = 5.0
RETRY_S = 0.2


def maintain(maintenance: Maintenance, name: str, sandbox: Sandbox) -> None:
    """Perform `maintenance`, starting with the node `name`. Raises `Unavailable` if a step does not finish in time."""
    match maintenance:
        case Maintenance.ROLL:
            _rolling_restart(name, sandbox)
        case Maintenance.MEMBERS:
            _leave_and_join(name, sandbox)
        case _:
            assert_never(maintenance)


def _rolling_restart(first: str, sandbox: Sandbox) -> None:
    """Restart every node in turn, beginning with `first`, and wait for all to be ready after each restart."""
    start = sandbox.names.index(first)
    for name in sandbox.names[start:] + sandbox.names[:start]:
        if sandbox.is_aborted.is_set():
            return
        sandbox.restart(name)
        if unready := sandbox.await_ready(time.monotonic() + STEP_TIMEOUT_S):
            raise Unavailable(
                f"{', '.join(unready)} did not become ready within {STEP_TIMEOUT_S:g} s of restarting {name}"
            )


def _leave_and_join(name: str, sandbox: Sandbox) -> None:
    """Remove a member and add it again. In between, it keeps working as a non-voting node."""
    peer, all_peers = sandbox.peers[name], set(sandbox.peers.values())
    with Client(sandbox.addresses, timeout_s=ATTEMPT_TIMEOUT_S) as client:
        _change_membership(lambda: client.remove_member(peer), all_peers - {peer}, f"removing member {name}", sandbox)
        _change_membership(lambda: client.add_member(peer), all_peers, f"adding member {name} again", sandbox)


def _change_membership(
    request: Callable[[], list[str]], expected: set[str], description: str, sandbox: Sandbox
) -> None:
    """Repeat a membership change until it is answered, which the API allows, and verify the resulting members."""
    deadline = time.monotonic() + STEP_TIMEOUT_S
    while not sandbox.is_aborted.is_set():
        try:
            members = request()
        except QuorateError as error:
            if time.monotonic() >= deadline:
                raise Unavailable(f"{description} did not complete within {STEP_TIMEOUT_S:g} s: {error}") from None
            time.sleep(RETRY_S)
            continue
        if set(members) != expected:
            raise Unavailable(
                f"after {description}, the members are {', '.join(members)}; expected {', '.join(sorted(expected))}"
            )
        return
