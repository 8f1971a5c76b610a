"""Classifies a handler's tasks as CPU-bound or I/O-bound, and as short or long, from measured runs.

The result, the *label*, selects the queue in which the tasks wait. It starts as a guess, and is *settled* once enough
runs have been measured. After that it changes only on strong evidence. Its two parts are decided separately.

Short or long: tasks are short if their p95 run time is at most a cutoff, which the caller supplies. A run that takes
more than twice the cutoff is an *overrun*. Three overruns within 100 runs make the label long immediately, whereas the
return to short takes minutes. That is because a wrong "short" delays the tasks of other handlers, and a wrong "long"
delays only the handler's own.

CPU or I/O: the CPU time is compared with the time spent blocked. The wall time would mislead, because it includes
waiting for other threads: next to a busy thread, pure computation may use the CPU for only 30% of its wall time. A
settled choice changes after three consecutive 30 s windows contradict it. Until it is settled, it follows long runs,
including unfinished ones. Coroutines are an exception: they count as I/O-bound for as long as they run in an event loop.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from quorate.executor.scheduling.labels.loop_blocking import LoopBlocking, Placement
from quorate.executor.scheduling.labels.statistics import Statistics
from quorate.executor.values.task import Resource, Sample

# A label settles after 50 samples (measured runs), or early, after 10, if the handler has run for 10 s or 100 times.
SETTLE_SAMPLES = 50
EARLY_SETTLE_SAMPLES = 10
EARLY_SETTLE_TOTAL_S = 10.0  # waiting for 50 long runs could take an hour
EARLY_SETTLE_RUNS = 100  # not every run of a very short handler is measured

CPU_SHARE_MAX = 0.5  # an I/O-bound run has a smaller share of CPU time than this
HEAVY_CPU_S = 0.020  # a thread that computes for this long delays the others, so the stricter share below applies
HEAVY_CPU_SHARE_MAX = 0.05
BLOCKED_MIN_S = 0.001  # with less blocked time, additional threads would only compete for one core
WATCH_WEIGHT = 0.25  # of the latest reading in the moving average of the CPU use of unfinished runs

OVERRUNS = 3  # this many overruns within `OVERRUN_SPAN_RUNS` runs make a handler long
OVERRUN_SPAN_RUNS = 100
OVERRUN_SHARE = OVERRUNS / OVERRUN_SPAN_RUNS
# Until the label is settled, two overruns make it long. There have been few runs, so two are a large share of them.
# They may also occupy all available worker slots, so that a third run could not start until they end.
PROVISIONAL_OVERRUNS = 2
OVERRUN_EXPIRY_S = 600.0  # an overrun whose end was never reported is forgotten after this time
UNBATCHED_S = 10.0  # tasks are not batched for this long after an overrun

# A long handler becomes short again after a calm period, in which its p95 is at most half the cutoff.
CALM_MIN_S = 300.0
CALM_SAMPLES_MIN = 50
CALM_OVERRUN_SHARE_MAX = 0.005  # well below `OVERRUN_SHARE`, so that the label does not change straight back to long

WINDOW_S = 30.0  # CPU and blocked time are compared over windows of at least this duration
WINDOW_SAMPLES_MIN = 10
WINDOWS_TO_SWITCH = 3  # consecutive windows that must contradict the choice between CPU and I/O to change it


class Classifier:
    """Derives the label of one handler's tasks, or of one named subset (kind) of them, from their runs.

    Attributes:
        blocking: Where the handler runs if it is a coroutine.
        overran_recently: A run has recently overrun, so tasks are sent one at a time.
        is_resource_settled: The choice between CPU and I/O (`resource`) is settled.
        is_settled: The choice between short and long (`is_long`) is settled.
        why: The reason for the latest decision, which is shown to operators.
    """

    def __init__(self, *, is_async: bool, has_threads: bool, now: float) -> None:
        self.statistics = Statistics()
        self.resource = Resource.IO if is_async else Resource.CPU
        self.is_resource_settled = False
        self.is_long = False
        self.is_settled = False
        self._is_async = is_async
        self._has_threads = has_threads
        self.overran_recently = False
        self.blocking = LoopBlocking()
        self._placement = self.blocking.placement  # the one that `resource` and `why` reflect
        self.why = "nothing measured yet"
        self._run_number = 0  # counts measured runs and unfinished overruns
        self._overruns: deque[int] = deque(maxlen=OVERRUNS)  # the run numbers of the latest overruns
        self._watched_cores: float | None = None
        self._overran_at_s = 0.0
        self._overrun_count = 0
        self._calm_since_s: float | None = None  # since when a long handler has looked short
        self._calm_start_counts = (0, 0)  # sample and overrun counts at the start of the calm period
        self._contradicting_windows = 0
        self._window_start_s = now
        self._window_start_totals = (0, 0, 0.0, 0.0)  # the totals of `statistics` that `_close_window` subtracts

    # Events. Each returns whether the classification has changed.

    def observe(self, samples: Sequence[Sample], runs: int, now: float, cutoff_s: float) -> bool:
        """Record `runs` finished runs, of which `samples` were measured."""
        if not samples:
            self.statistics.runs += runs
            return False
        # A sample may be a new overrun, or the end of one that `overran` recorded while it was still running. Both take
        # longer than this limit, and `_record_overruns` tells them apart.
        limit_s = min(2 * cutoff_s, self.statistics.shortest_unfinished_s)
        possible_overruns = any(sample.wall_s > limit_s for sample in samples)
        self._run_number += len(samples)
        before = self._classification()
        if possible_overruns:
            self._record_overruns(samples, 2 * cutoff_s, now)
        self.statistics.add(samples, runs, now)
        self._classify(cutoff_s, long_runs=possible_overruns)
        if self._is_async:
            self.blocking.observe(samples)
            self._follow_placement()
        return before != self._classification()

    def overran(self, running_s: float, now: float, cutoff_s: float) -> bool:
        """Record that an unfinished run has exceeded twice the cutoff."""
        self.statistics.start_overrun(running_s)
        self._run_number += 1
        self._note_overrun(self._run_number, now)
        return self._classify(cutoff_s, long_runs=True)

    def watched(self, busy_cores: float) -> None:
        """Guess between CPU and I/O from the cores that an unfinished run needs, until finished runs can tell."""
        statistics = self.statistics
        if self.is_resource_settled or self._is_async or statistics.samples >= PROVISIONAL_OVERRUNS:
            return
        before = busy_cores if self._watched_cores is None else self._watched_cores
        cores = self._watched_cores = before + WATCH_WEIGHT * (min(busy_cores, 1.0) - before)
        has_computed = statistics.samples and self._resource_of(statistics.cpu_s, statistics.blocked_s) is Resource.CPU
        # It takes idle runs to become I/O-bound, and busy ones to change back, so that the guess does not flap.
        is_waiting = cores < (CPU_SHARE_MAX if self.resource is Resource.IO else HEAVY_CPU_SHARE_MAX)
        resource = Resource.IO if is_waiting and not has_computed else Resource.CPU
        if resource is not self.resource:
            self.resource, self.why = resource, f"provisional: running tasks use {cores:.0%} of a core"

    def _resource_of(self, cpu_s: float, blocked_s: float) -> Resource:
        """Classify the handler from its mean CPU time and blocked time."""
        share = HEAVY_CPU_SHARE_MAX if self._has_threads and cpu_s >= HEAVY_CPU_S else CPU_SHARE_MAX
        is_io_bound = blocked_s >= BLOCKED_MIN_S and cpu_s < share * (cpu_s + blocked_s)
        return Resource.IO if is_io_bound else Resource.CPU

    def blocked_loop(self, placement: Placement) -> None:
        """Record that an unfinished run has blocked its event loop for seconds, and must move to `placement`."""
        self.blocking.move_out(placement, "it blocked its event loop for seconds")
        self._follow_placement()

    def _follow_placement(self) -> None:
        """Choose between CPU and I/O again if a coroutine has moved."""
        if self.blocking.placement is self._placement:
            return
        self._placement, statistics = self.blocking.placement, self.statistics
        self.why = f"moved to {self._placement.name.lower().replace('_', ' ')}: {self.blocking.why}"
        self.resource, self.is_resource_settled = Resource.IO, True
        if not self._is_in_loop and statistics.samples:
            self.resource = self._resource_of(statistics.cpu_s, statistics.blocked_s)

    @property
    def _is_in_loop(self) -> bool:
        return self._is_async and self._placement is not Placement.PROCESSES

    def tick(self, now: float, cutoff_s: float) -> bool:
        """Apply the time-based rules. Call this about once per second."""
        if self.overran_recently and now - self._overran_at_s >= UNBATCHED_S:
            self.overran_recently = False
        if now - self._overran_at_s >= OVERRUN_EXPIRY_S:
            self.statistics.forget_overruns()
        before = self._classification()
        if self.is_settled:
            self._check_return_to_short(now, cutoff_s)
        if now - self._window_start_s >= WINDOW_S:
            self._close_window(now)
        return before != self._classification()

    def reclassify(self, cutoff_s: float) -> bool:
        """Choose between short and long again, without delay, after the cutoff has changed."""
        if not self.is_settled or self.is_long == self.is_long_under(cutoff_s):
            return False
        self._set_long(not self.is_long, f"the cutoff changed: {self._describe_p95(cutoff_s)}")
        return True

    def is_long_under(self, cutoff_s: float) -> bool:
        """Return whether the p95 exceeds the cutoff, or more than 3% of the runs exceed twice the cutoff."""
        return self.is_long_under_each([cutoff_s])[0]

    def is_long_under_each(self, cutoffs_s: Sequence[float]) -> tuple[bool, ...]:
        """Return the result of `is_long_under` for each of the cutoffs."""
        statistics = self.statistics
        p95_s = statistics.quantile_s(0.95)
        # The p97 counts only with enough runs. `weight` is the number of runs, with old ones counting less.
        tail_s = statistics.quantile_s(1 - OVERRUN_SHARE) if statistics.weight >= OVERRUN_SPAN_RUNS else 0.0
        return tuple(p95_s > cutoff_s or tail_s > 2 * cutoff_s for cutoff_s in cutoffs_s)

    # Classification.

    def _classify(self, cutoff_s: float, long_runs: bool) -> bool:
        """Update the label after new runs, and return whether it has changed.

        `long_runs` says whether any of those runs may be an overrun.
        """
        before = self._classification()
        statistics = self.statistics
        has_enough_samples = statistics.samples >= SETTLE_SAMPLES or (
            statistics.samples >= EARLY_SETTLE_SAMPLES
            and (statistics.wall_total_s >= EARLY_SETTLE_TOTAL_S or statistics.runs >= EARLY_SETTLE_RUNS)
        )
        # A few long runs say enough for a guess. More could take minutes, if the handler must share the CPU workers.
        can_guess = self.is_long and statistics.samples >= PROVISIONAL_OVERRUNS
        if (has_enough_samples or can_guess) and not self.is_resource_settled:
            self.is_resource_settled = has_enough_samples
            resource = self._resource_of(statistics.cpu_s, statistics.blocked_s)
            if not self._is_async and (has_enough_samples or resource is not self.resource):
                self.resource, self.why = resource, f"{resource}: {self._describe_costs()}"
        if not self.is_settled:
            self._classify_provisional(cutoff_s, has_enough_samples)
        elif long_runs and not self.is_long:
            self._set_long_if_overrunning(cutoff_s)
        return before != self._classification()

    def _classification(self) -> tuple[object, ...]:
        return (self.resource, self.is_resource_settled, self.is_long, self.is_settled, self._placement)

    def _classify_provisional(self, cutoff_s: float, has_enough_samples: bool) -> None:
        """Settle the choice between short and long if there is enough evidence, or else update the guess."""
        if self._set_long_if_overrunning(cutoff_s):
            self.is_settled = True
        elif has_enough_samples:
            self.is_settled = True
            self.is_long = self.is_long_under(cutoff_s)
            self.why = f"first label: {self._describe_p95(cutoff_s)}, {self._describe_costs()}"
        else:
            has_overruns = len(self._overruns) >= PROVISIONAL_OVERRUNS
            is_long = has_overruns or self.statistics.quantile_s(0.95) > 2 * cutoff_s
            if is_long != self.is_long:
                self.is_long = is_long
                evidence = (
                    f"{PROVISIONAL_OVERRUNS} runs took more than {2000 * cutoff_s:g} ms"
                    if has_overruns
                    else self._describe_p95(cutoff_s)
                )
                self.why = f"provisional: {evidence}"

    def _set_long_if_overrunning(self, cutoff_s: float) -> bool:
        """Change the label to long if there are enough recent overruns, and return whether there are."""
        if len(self._overruns) < OVERRUNS or self._run_number - self._overruns[0] >= OVERRUN_SPAN_RUNS:
            return False
        among = min(self._run_number, OVERRUN_SPAN_RUNS)
        self._set_long(True, f"{OVERRUNS} of the last {among} runs took more than {2000 * cutoff_s:g} ms")
        return True

    def _set_long(self, to_long: bool, why: str) -> None:
        """Change between short and long. A change to long discards the samples from before the overruns."""
        if to_long and not self.is_long and len(self._overruns) == OVERRUNS:
            runs_since_first_overrun = self._run_number - self._overruns[0] + 1
            # Unfinished overruns have a run number, but no sample yet.
            samples_to_keep = runs_since_first_overrun - self.statistics.unfinished_overruns
            self.statistics.restart(samples_to_keep)
        self.is_long = to_long
        self.why = why
        self._calm_since_s = None
        self._overruns.clear()

    def _check_return_to_short(self, now: float, cutoff_s: float) -> None:
        """Change a long label to short once the calm period is long enough and has had hardly any overruns."""
        statistics = self.statistics
        if not self.is_long or statistics.quantile_s(0.95) > cutoff_s / 2:
            self._calm_since_s = None
            return
        if self._calm_since_s is None:
            self._calm_since_s = now
            self._calm_start_counts = (statistics.samples, self._overrun_count)
        calm_s = now - self._calm_since_s
        samples_before, overruns_before = self._calm_start_counts
        samples = statistics.samples - samples_before
        overruns = self._overrun_count - overruns_before
        if calm_s < CALM_MIN_S or samples < CALM_SAMPLES_MIN:
            return
        if overruns < CALM_OVERRUN_SHARE_MAX * samples:
            half_cutoff_ms = 500 * cutoff_s
            self._set_long(False, f"p95 <= {half_cutoff_ms:g} ms for {calm_s:.0f} s and {samples} runs")
        else:
            self._calm_since_s = None  # start a new calm period

    def _close_window(self, now: float) -> None:
        """Classify the latest window as CPU-bound or I/O-bound, and switch once enough windows contradict the label."""
        statistics = self.statistics
        samples_before, exact_before, cpu_before_s, blocked_before_s = self._window_start_totals
        count = statistics.samples - samples_before
        if count < WINDOW_SAMPLES_MIN:
            return  # the window stays open until it has enough samples
        cpu_s = (statistics.cpu_total_s - cpu_before_s) / count
        blocked_s = (statistics.blocked_total_s - blocked_before_s) / count
        observed = self._resource_of(cpu_s, blocked_s)
        # A sample is *exact* if no other task in its process affected it. Trust a result of I/O-bound only if at least
        # half of the window's samples are exact.
        if observed is Resource.IO and (statistics.exact_samples - exact_before) * 2 < count:
            observed = self.resource  # the blocked time may have been spent waiting for another thread
        self._contradicting_windows = self._contradicting_windows + 1 if observed is not self.resource else 0
        self._window_start_s = now
        self._window_start_totals = (
            statistics.samples,
            statistics.exact_samples,
            statistics.cpu_total_s,
            statistics.blocked_total_s,
        )
        if self._contradicting_windows >= WINDOWS_TO_SWITCH and self.is_resource_settled and not self._is_in_loop:
            self.resource = observed
            self._contradicting_windows = 0
            self.why = (
                f"consistent over {WINDOWS_TO_SWITCH} windows of {WINDOW_S:g} s: {_describe_costs(cpu_s, blocked_s)}"
            )

    def _record_overruns(self, samples: Sequence[Sample], limit_s: float, now: float) -> None:
        """Note each sample above `limit_s` as an overrun, unless it was already noted while it was unfinished."""
        for index, sample in enumerate(samples):
            was_noted = self.statistics.end_overrun(sample.wall_s)
            if not was_noted and sample.wall_s > limit_s:
                self._note_overrun(self._run_number - len(samples) + index + 1, now)

    def _note_overrun(self, run_number: int, now: float) -> None:
        self._overruns.append(run_number)
        self._overrun_count += 1
        self._overran_at_s = now
        self.overran_recently = True

    def _describe_p95(self, cutoff_s: float) -> str:
        """Describe the p95 as "above twice the cutoff", "above the cutoff" or an upper bound from the histogram."""
        statistics = self.statistics
        p95_s = statistics.quantile_s(0.95)
        runs = round(statistics.weight)
        cutoff = f"cutoff {cutoff_s * 1000:g} ms, {runs} run{'s' if runs != 1 else ''}"
        if p95_s > 2 * cutoff_s:
            return f"p95 > {2000 * cutoff_s:g} ms, {cutoff}"
        if p95_s > cutoff_s:
            return f"p95 > {1000 * cutoff_s:g} ms, {cutoff}"
        return f"p95 <= {1000 * p95_s:.3g} ms, {cutoff}"

    def _describe_costs(self) -> str:
        return _describe_costs(self.statistics.cpu_s, self.statistics.blocked_s)


def _describe_costs(cpu_s: float, blocked_s: float) -> str:
    return f"mean CPU time {cpu_s * 1000:.3g} ms, mean blocked time {blocked_s * 1000:.3g} ms"
