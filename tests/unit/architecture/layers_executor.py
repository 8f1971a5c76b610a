"""The layers of `executor/`, lowest first.

A file imports from its own entry and from lower tuples. Entries of one tuple do not import each other.
"""

from __future__ import annotations

LAYERS: tuple[tuple[str, ...], ...] = (
    # Values: tasks and their outcomes, errors, what a handler gets as its context.
    ("executor/annotations.py", "executor/histogram.py", "executor/system/loopback.py", "executor/traces.py"),
    (
        "executor/task.py",
        "executor/errors.py",
        "executor/failure.py",
        "executor/context.py",
        "executor/system/control_groups.py",
        "executor/system/linux_calls.py",
        "executor/encoding/fields.py",
        "executor/text/printable.py",
        "executor/text/text_files.py",
        "executor/waiting.py",
    ),
    ("executor/encoding/time_zones.py",),
    ("executor/encoding/set_order.py",),
    ("executor/encoding/plain_values.py",),
    ("executor/stats.py", "executor/typed_values/"),
    # Arguments as bytes, retries, checks of effects, decisions with their reasons.
    (
        "executor/system/gauges.py",
        "executor/encoding/payload.py",
        "executor/retries.py",
        "executor/checks/",
        "executor/decision_log.py",
        "executor/text/log_lines.py",
    ),
    # Declarations of handlers, and where they come from.
    ("executor/handlers/", "executor/encoding/canonical.py"),
    ("executor/languages/", "executor/plugins/", "executor/submission.py"),
    # Scheduling, as pure decisions: how much may run, what it costs, what waits, who runs it, what is sent next.
    ("executor/capacity/",),
    ("executor/labels/",),
    ("executor/lanes/",),
    ("executor/pools/",),
    ("executor/scheduling/",),
    # Worker processes: the bytes between node and worker, then the two ends of them.
    ("executor/ipc/",),
    ("executor/worker_process/", "executor/runners/"),
    ("executor/testing.py", "executor/engine/"),
    ("executor/remote_workers/",),
    # The thread that owns all runners, and its public interface.
    ("executor/owner_commands.py", "executor/submitted_runs.py"),
    ("executor/owner_thread.py",),
    ("executor/executor.py",),
    ("executor/rpc/",),
    ("executor/__init__.py",),
)

# Files that use no clock, randomness, thread, socket, process or environment, directly or through their imports.
CORES: tuple[str, ...] = (
    "executor/capacity/",
    "executor/labels/",
    "executor/lanes/",
    "executor/pools/",
    "executor/scheduling/",
    "executor/typed_values/",
    "executor/engine/check_outcome.py",
    "executor/engine/outcome_tracker.py",
    "executor/engine/source_versions.py",
    "executor/handlers/declaration.py",
    "executor/handlers/guarantee.py",
    "executor/handlers/source.py",
    "executor/ipc/frames.py",
    "executor/ipc/slot_table.py",
    "executor/ipc/worker_spec.py",
    "executor/remote_workers/remote_session.py",
    "executor/remote_workers/wire.py",
    "executor/rpc/unacknowledged.py",
    "executor/rpc/worker_session.py",
    "executor/runners/messages.py",
    "executor/runners/exit_statuses.py",
)
