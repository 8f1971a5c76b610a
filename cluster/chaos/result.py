"""The result of a chaos run: the violations of each invariant, and statistics that show what was tested.

A run's `History` has the accepted submits, the injected faults and the tasks' observed effects. An *invariant* is a
guarantee that is checked against that history. *Maintenance* is an operator action during a fault, such as a rolling
restart.
"""

from __future__ import annotations

import statistics
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from quorate.cluster.chaos.checking.availability import CANCEL, covered_calls
from quorate.cluster.chaos.checking.checkers import Violation
from quorate.cluster.chaos.checking.history import History
from quorate.cluster.chaos.checking.invariants import check_invariants, title_of
from quorate.cluster.chaos.checking.measurements import count_released_backlog, recovery_times
from quorate.cluster.chaos.run import RunConfig

VIOLATIONS_SHOWN = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class RunResult:
    """A finished run. `violations` is computed from `history` and keyed by invariant name."""

    run_config: RunConfig
    history: History
    violations: dict[str, list[Violation]] = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "violations", check_invariants(self.history))

    @property
    def has_passed(self) -> bool:
        return not any(self.violations.values())

    @property
    def conclusion(self) -> str:
        """Return the result of the run as one sentence, without a final period."""
        return "All invariants held" if self.has_passed else "An invariant was violated"

    def as_json(self) -> dict[str, Any]:
        """Return the object that `--json` prints."""
        recovery_s = recovery_times(self.history)
        covered = covered_calls(self.history)
        slowest_s = max((call.took_s for call in covered if call.name != CANCEL), default=0.0)
        return {
            "kept": self.has_passed,  # whether the cluster kept all its guarantees
            "seed": self.run_config.seed,
            "minutes": self.run_config.length_s / 60,
            "nodes": self.run_config.nodes,
            "brokers": self.run_config.brokers,
            "acks": self.run_config.settings.acks,
            "faults": dict(Counter(fault.kind for fault in self.history.faults)),
            "maintenance": dict(Counter(fault.maintenance for fault in self.history.faults if fault.maintenance)),
            "submits": dict(Counter(submit.task_type.value for submit in self.history.accepted)),
            "tasks": dict(Counter(state.value for state in self.history.states.values())),
            "offset_samples": len(self.history.offset_samples),
            "released_backlog": count_released_backlog(self.history),
            "dead_retries": self.history.dead_retries,
            "calls": {"made": len(self.history.calls), "covered": len(covered), "slowest_s": round(slowest_s, 3)},
            "recovery_p50_s": round(statistics.median(recovery_s), 3) if recovery_s else None,
            "recovery_longest_s": round(max(recovery_s), 3) if recovery_s else None,
            "broken": {
                invariant: [{"what": violation.message, "keys": list(violation.keys)} for violation in violations]
                for invariant, violations in self.violations.items()
                if violations
            },
        }

    def as_text(self) -> str:
        """Return the report for a terminal."""
        values = self.as_json()
        lines = [
            f"{'FAILED' if violations else 'passed':<7} {title_of(invariant)}"
            for invariant, violations in self.violations.items()
        ]
        for invariant, violations in self.violations.items():
            lines += [f"  {title_of(invariant)}: {violation.message}" for violation in violations[:VIOLATIONS_SHOWN]]
            if len(violations) > VIOLATIONS_SHOWN:
                lines.append(f"  ... and {len(violations) - VIOLATIONS_SHOWN} more")
        for name in ("faults", "submits", "tasks"):
            counts = values[name]
            parts = ", ".join(f"{count} {kind}" for kind, count in sorted(counts.items()))
            lines.append(f"{name}: {sum(counts.values())} ({parts})")
        lines += [
            f"maintenance during {count} of the faults: {action}" for action, count in values["maintenance"].items()
        ]
        if (calls := values["calls"])["covered"]:
            lines.append(
                f"calls: {calls['made']}, of which {calls['covered']} were checked because at most one machine was "
                f"lost; the slowest of those took {calls['slowest_s']:.1f} s"
            )
        if values["released_backlog"]:
            lines.append(f"backlog: {values['released_backlog']} rate-limited tasks waited until the faults were over")
        if values["dead_retries"]:
            lines.append(f"dead-letter queue: {values['dead_retries']} tasks were retried")
        if values["recovery_p50_s"] is not None:
            lines.append(
                f"recovery time: p50 {values['recovery_p50_s']:.1f} s, maximum {values['recovery_longest_s']:.1f} s "
                "(from the end of a fault until all earlier tasks had run, including delays from later faults)"
            )
        lines.append(f"seed {self.run_config.seed}: {self.conclusion.lower()}")
        return "\n".join(lines)
