"""The floors of `consensus`, lowest first. A file imports from its own entry and from lower floors; entries of one floor know nothing of
each other. `CORES`: no clock, chance, thread, socket, process or environment, neither of their own nor through what they import."""

LAYERS: tuple[tuple[str, ...], ...] = (
    ("consensus/errors.py", "consensus/views.py"),
    ("consensus/arguments.py", "consensus/config.py"),
    ("consensus/ledger/", "consensus/storage/", "consensus/transport/"),  # state, disk, network
    ("consensus/raft/",),  # one log for all nodes: elections, replication, changes of the group
    ("consensus/replica/",),  # a node: calls become entries of the log, entries change the state
    ("consensus/operations.py", "consensus/stored_ledger.py"),
    ("consensus/ledger_calls.py",),
    ("consensus/key_calls.py", "consensus/key_reads.py"),
    ("consensus/key_service.py",),
    ("consensus/__init__.py",),
)
CORES = (
    "consensus/ledger/",
    "consensus/raft/append_check.py",
    "consensus/raft/elections.py",
    "consensus/raft/membership.py",
    "consensus/raft/messages.py",
    "consensus/raft/snapshot_transfer.py",
    "consensus/replica/command_batch.py",
    "consensus/replica/group_commit.py",
    "consensus/replica/leases.py",
    "consensus/replica/state_hashes.py",
    "consensus/storage/records.py",
    "consensus/transport/frames.py",
    "consensus/transport/handshake.py",
    "consensus/transport/log_limiter.py",
)
