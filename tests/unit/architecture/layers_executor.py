"""The layers of `executor/`, lowest first.

A file imports from its own entry and from lower tuples. Entries of one tuple do not import each other.
"""

from __future__ import annotations

LAYERS: tuple[tuple[str, ...], ...] = (
    # Values: tasks and their outcomes, errors, what a handler gets as its context.
    (
        "executor/values/annotations.py",
        "executor/values/histogram.py",
        "executor/values/key_sequence.py",
        "executor/running/system/loopback.py",
        "executor/values/secret_names.py",
        "executor/values/traces.py",
    ),
    (
        "executor/values/task.py",
        "executor/errors.py",
        "executor/handlers/failure.py",
        "executor/handlers/context.py",
        "executor/running/system/control_groups.py",
        "executor/running/system/linux_calls.py",
        "executor/values/encoding/fields.py",
        "executor/values/text/printable.py",
        "executor/values/text/text_files.py",
        "executor/running/waiting.py",
    ),
    ("executor/values/current_task.py", "executor/values/encoding/time_zones.py"),
    ("executor/values/encoding/set_order.py",),
    ("executor/values/encoding/plain_values.py",),
    ("executor/values/stats.py", "executor/values/typed_values/"),
    # Arguments as bytes, retries, checks of effects, decisions with their reasons.
    (
        "executor/running/system/gauges.py",
        "executor/values/encoding/payload.py",
        "executor/retries.py",
        "executor/checks/",
        "executor/scheduling/decision_log.py",
        "executor/values/text/log_lines.py",
        "executor/values/text/reloaded_file.py",
    ),
    # Declarations of handlers, and where they come from.
    ("executor/handlers/", "executor/values/encoding/canonical.py", "executor/values/run_log.py"),
    ("executor/running/languages/", "executor/handlers/plugins/", "executor/running/submission.py"),
    # Scheduling, as pure decisions: how much may run, what it costs, what waits, who runs it, what is sent next.
    ("executor/scheduling/capacity/",),
    ("executor/scheduling/labels/",),
    ("executor/scheduling/lanes/",),
    ("executor/scheduling/pools/",),
    ("executor/scheduling/",),
    # Worker processes: the bytes between node and worker, then the two ends of them.
    ("executor/running/ipc/",),
    ("executor/running/worker_process/", "executor/running/runners/"),
    ("executor/testing.py", "executor/engine/"),
    ("executor/running/remote_workers/",),
    # The thread that owns all runners, and its public interface.
    ("executor/engine/owner_commands.py", "executor/engine/submitted_runs.py"),
    ("executor/engine/owner_thread.py",),
    ("executor/engine/executor.py",),
    ("executor/rpc/", "executor/languages.py"),
    ("executor/__init__.py", "executor/internal_api.py"),
)

# Files that use no clock, randomness, thread, socket, process or environment, directly or through their imports.
CORES: tuple[str, ...] = (
    "executor/scheduling/",
    "executor/values/typed_values/",
    "executor/values/run_log.py",
    "executor/engine/check_outcome.py",
    "executor/engine/outcome_tracker.py",
    "executor/engine/source_versions.py",
    "executor/handlers/declaration.py",
    "executor/handlers/guarantee.py",
    "executor/handlers/source.py",
    "executor/running/ipc/frames.py",
    "executor/running/ipc/slot_table.py",
    "executor/running/ipc/worker_spec.py",
    "executor/running/remote_workers/remote_session.py",
    "executor/running/remote_workers/wire.py",
    "executor/running/runners/messages.py",
    "executor/running/runners/exit_statuses.py",
)
