"""Runs the limits table of release 0.2 for `test_legacy_limits.py`, with that release's source first on the path.

Each input line is `[snapshot or null, [[command, time_ms], ...]]`. Each output line describes the answers and the state.
"""

import json
import sys

from quorate.consensus import CommandRefused, Context

if __name__ == "__main__":  # the paths of 0.2
    from quorate.cluster.engine.tables import limits
    from quorate.cluster.engine.tables.drains import drained_nodes
    from quorate.cluster.engine.tables.renames import renames_of
    from quorate.cluster.engine.tables.totals import tenants_of, totals_of

    def paused_and_purged(state):
        return [state.paused_handlers(), state.paused_lanes()], [state.purged_handlers(), state.purged_lanes()]

else:
    from quorate.cluster.node.limits import limits_table as limits
    from quorate.cluster.node.limits.drains import drained_nodes
    from quorate.cluster.node.limits.limit_commands import Kind
    from quorate.cluster.node.limits.renames import renames_of
    from quorate.cluster.node.limits.totals import tenants_of, totals_of

    def paused_and_purged(state):
        kinds = (Kind.HANDLER, Kind.LANE)
        return map(state.paused_names, kinds), map(state.purge_times, kinds)


def replay(snapshot, entries):
    """Works with the table of any release."""
    table, answers = limits.LimitsTable(), []
    if snapshot is not None:
        table.load([bytes.fromhex(snapshot)], 1)
    for command, time_ms in entries:
        context = Context(proposer=1, time_ms=time_ms, sessions=None, blocks=None, executed=None)
        try:
            answers.append(table.apply(command, context))
        except CommandRefused as error:
            answers.append(str(error))
    state = table.state
    paused, purged = paused_and_purged(state)
    return {
        "answers": answers,
        "version": table.version,
        "snapshot": b"".join(table.freeze()).hex(),
        "totals": totals_of(state),
        "tenants": tenants_of(state),
        "renames": {old: list(rename) for old, rename in renames_of(state).items()},
        "drained": sorted(drained_nodes(state)),
        "paused": list(map(sorted, paused)),
        "purged": list(purged),
    }


if __name__ == "__main__":
    print(limits.__file__, flush=True)
    for line in sys.stdin:
        print(json.dumps(replay(*json.loads(line))), flush=True)
