"""The node's API methods for cron and interval schedules."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.node.api.components import ApiComponents
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.views import SchedulesPage


class ScheduleApi:
    """A base class of `Node`. The methods are thread-safe, and need a started node."""

    _components: ApiComponents

    def add_schedule(self, schedule: Schedule, *, is_replacing: bool, who: str, timeout_s: float) -> bool:
        """Create or replace a schedule. Safe to repeat.

        Args:
            schedule: The schedule.
            is_replacing: Whether to replace a different schedule with the same name.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            True if the schedule was created or replaced, or False if an identical one already exists.

        Raises:
            Refused: The schedule is invalid, or a different one has its name and `is_replacing` is false.
            Unavailable: No quorum responded in time.
        """
        return self._components.schedules.add(schedule, is_replacing=is_replacing, who=who, timeout_s=timeout_s)

    def change_schedule(self, verb: str, name: str, *, key: int, who: str, timeout_s: float) -> None:
        """Pause, resume or remove a schedule, or run it now.

        Safe to repeat, except that removing a schedule a second time raises `Refused`.

        Args:
            verb: `"pause"`, `"resume"`, `"remove"` or `"run"`.
            name: The schedule's name.
            key: For `"run"`, a key from `reserve` for the new task. Ignored otherwise.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Raises:
            Refused: The verb is invalid, or there is no such schedule.
            Unavailable: No quorum responded in time.
        """
        self._components.schedules.change(verb, name, key=key, who=who, timeout_s=timeout_s)

    def schedules(self, names: Sequence[str], *, after: str, coming: int, timeout_s: float) -> SchedulesPage:
        """List one page of schedules.

        Args:
            names: Include only these schedules. Empty for all schedules.
            after: Include only names that sort after this one. Use an empty string for the first page.
            coming: Number of upcoming firing times to include for each schedule.
            timeout_s: Deadline in seconds.

        Returns:
            The schedules with their state.

        Raises:
            Unavailable: No quorum responded in time.
        """
        return self._components.schedules.page(names, after=after, coming=coming, timeout_s=timeout_s)
