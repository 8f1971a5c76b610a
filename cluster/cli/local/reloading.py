"""Reloads handlers on every node of a cluster, and waits until the new code is live.

Each node reports its handler sources in a `HandlersView`. For each source, `version` is the version in use, and
`newest` the one that was requested last. They differ while the new code loads, and after it was rejected.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack

from quorate.cluster.cli.outcome import NO_NODE, answered
from quorate.cluster.cli.terminal import echo
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import QuorateError, Refused, Unavailable
from quorate.cluster.values.views import HandlersView, SourceView
from quorate.executor import Kind, SourceState

RELOAD_S = 120.0
POLL_S = 0.1
LIVE = (SourceState.READY, SourceState.ON_TRIAL)  # on trial: receives tasks, but may still be rolled back


def reload_everywhere(client: Client, source: str, timeout_s: float | None) -> list[HandlersView]:
    """Reload one source, or all if `source` is empty, and return the views of the nodes that reloaded.

    `client` may have the addresses of only some nodes, so a second client is opened for the others. Unless `timeout_s`
    is None, the call returns when every node has loaded or rejected the code. Raises `Refused` or `Unavailable`.
    """
    with ExitStack() as stack:
        clients = [client]
        other_nodes = _other_nodes(client)
        if other_addresses := ",".join(filter(None, other_nodes.values())):
            clients.append(stack.enter_context(Client(other_addresses)))
        before = _views(clients)
        affected = {name for name, view in before.items() if _affected_sources(view, source)}
        # A running node that did not report its sources may have this one, so it is expected to reload too.
        unreported = other_nodes.keys() - before.keys()
        expected = affected | unreported
        views = _start_reload(clients, source)
        if missed := sorted(expected - views.keys()):
            raise Unavailable(
                f"{', '.join(missed)} did not respond and may still run the old code: try again, with the address of "
                "every node in --api"
            )
        deadline = time.monotonic() + (timeout_s or 0.0)
        while timeout_s is not None and (loading := _loading(views, source)):
            if time.monotonic() >= deadline:
                raise Unavailable(
                    f"the new code is not live on {', '.join(loading)} after {timeout_s:g} s: see `quorate handlers list`"
                )
            time.sleep(POLL_S)
            views |= {name: view for name, view in _views(clients).items() if name in views}
        return list(views.values())


def require_live(views: Sequence[HandlersView], source: str) -> None:
    """Raise `QuorateError` if a node has rejected the new code, or cannot start its workers."""
    nodes_by_error: dict[str, list[str]] = {}
    is_rejected = False
    for view in views:
        for loaded in _affected_sources(view, source):
            is_live = loaded.version == loaded.newest and loaded.state in LIVE
            if not loaded.is_loading and (not is_live or loaded.start_errors):
                is_rejected |= not is_live
                why = "; ".join(loaded.start_errors) if is_live else loaded.why
                nodes_by_error.setdefault(f"{loaded.name}: {' '.join(why.split())}", []).append(view.node)
    if nodes_by_error:
        errors = (f"on {', '.join(nodes)}: {why}" for why, nodes in nodes_by_error.items())
        extent = "is not live" if is_rejected else "is only partly live"
        raise QuorateError(f"the new code {extent} {'; '.join(errors)}")


def summary(views: Sequence[HandlersView], source: str) -> str:
    """Describe where the new code is live, after `require_live`."""
    live = [view.node for view in views if not any(loaded.is_loading for loaded in _affected_sources(view, source))]
    parts = [f"the new code is live on {', '.join(live)}"] if live else []
    if others := [view.node for view in views if view.node not in live]:
        parts.append(f"reloading on {', '.join(others)}: see `quorate handlers list` for the result")
    if not source and any(each.kind == Kind.REMOTE for view in views for each in view.sources):
        parts.append("the workers were not reloaded, and run their old code until you restart them")
    return "; ".join(parts)


def _other_nodes(client: Client) -> dict[str, str]:
    """Return the API address, by name, of each running node that `client` does not reach. Warn about down nodes."""
    views = answered(client.nodes())
    # Each view lists the cluster's nodes in `peers`. A node is identified by `peer`, its address for other nodes.
    reached = {view.peer for view in views}
    unreached = [node for view in views for node in view.peers if node.peer not in reached]
    running = {node.peer: node for node in unreached if node.connected}
    down = {node.name or node.peer for node in unreached if node.peer not in running}
    for name in sorted(down):
        echo(f"{name} is down or cut off, and is not reloaded; a node loads the current code when it starts", err=True)
    return {node.name or node.peer: node.api for node in running.values()}


def _start_reload(clients: Sequence[Client], source: str) -> dict[str, HandlersView]:
    """Ask the nodes of all clients to reload, and return the views of those that started to, by node name."""
    views: dict[str, HandlersView] = {}
    refusals: list[Refused] = []
    for client in clients:
        try:
            views |= {view.node: view for view in client.reload_handlers(source)}
        except Refused as refusal:  # not an error yet: the nodes of another client may have the source
            refusals.append(refusal)
    if not views:
        raise refusals[0] if refusals else Unavailable(NO_NODE)
    return views


def _views(clients: Sequence[Client]) -> dict[str, HandlersView]:
    return {view.node: view for client in clients for view in client.handlers()}


def _loading(views: dict[str, HandlersView], source: str) -> list[str]:
    """Return the names of the nodes that are still loading the new code."""
    return [
        name for name, view in views.items() if any(loaded.is_loading for loaded in _affected_sources(view, source))
    ]


def _affected_sources(view: HandlersView, source: str) -> list[SourceView]:
    """Return the sources of a node that a reload applies to. A "refused" source is a plugin that was not loaded."""
    return [
        loaded
        for loaded in view.sources
        if source in ("", loaded.name)
        and loaded.kind != Kind.REMOTE
        and loaded.state not in (SourceState.DISABLED, "refused")
    ]
