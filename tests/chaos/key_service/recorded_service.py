"""Wraps a `KeyService` so that every call is recorded in a history for the linearizability checker.

Arguments and answers are plain JSON. A call with an unknown outcome may be repeated under its call ID with
`KeyService.repeat`; the history records both as one call.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.consensus import KeyService, OutcomeUnknown, Refused
from tests.chaos.linearizability.history import Recorder


class RecordedService:
    """Thread-safe. Raises the same errors as `KeyService`."""

    def __init__(self, service: KeyService, recorder: Recorder) -> None:
        self._service, self._recorder = service, recorder

    def call(self, operation: str, arguments: dict[str, Any], timeout_s: float, *, repeat: bool = False) -> Any:
        """Make and record one call. With `repeat`, repeat it once if its outcome is unknown.

        The argument is "count" for reserve, "pairs" for claim, release and fail, "keys" for is_executed, and either of
        the last two for execute.
        """
        ask, read = self._bind(operation, arguments, timeout_s)
        return self._recorder.call(
            operation, arguments, lambda: read(self._until_known(ask, timeout_s) if repeat else ask())
        )

    def _bind(
        self, operation: str, arguments: dict[str, Any], timeout_s: float
    ) -> tuple[Callable[[], Any], Callable[[Any], Any]]:
        """Return a function that makes the call, and one that converts its answer to JSON."""
        service = self._service
        pairs = [(key, number) for key, number in arguments.get("pairs", [])]
        keys = arguments.get("keys", [])
        match operation:
            case "reserve":
                count = arguments["count"]
                return lambda: service.reserve(count, timeout_s=timeout_s), lambda block: [block.start, block.stop]
            case "claim":
                return lambda: service.claim(pairs, timeout_s=timeout_s), lambda claims: [
                    [claim.kind.name.lower(), claim.attempt, claim.session] for claim in claims
                ]
            case "release":
                return lambda: service.release(pairs, timeout_s=timeout_s), list
            case "fail":
                return lambda: service.fail(pairs, timeout_s=timeout_s), list
            case "execute":
                return lambda: service.execute(pairs or keys, timeout_s=timeout_s), lambda answers: [
                    answer.value for answer in answers
                ]
            case "is_executed":
                return lambda: service.barrier(timeout_s=timeout_s), lambda _: service.executed(keys)
        raise ValueError(f"no call is named {operation!r}")

    def _until_known(self, ask: Callable[[], Any], timeout_s: float) -> Any:
        try:
            return ask()
        except OutcomeUnknown as unknown:
            if unknown.call_id is None:
                raise
            try:
                return self._service.repeat(unknown.call_id, timeout_s=timeout_s)
            except Refused as refused:  # only the repeat was refused; the first call may still take effect
                raise OutcomeUnknown(f"not known after a repeat: {refused}") from refused
