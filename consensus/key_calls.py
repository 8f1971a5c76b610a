"""The replicated calls of `KeyService`, each in three forms: `claim`, `aclaim` and `claim_future`.

The blocking form carries the full docstring. It lists only the errors that are specific to the call; `KeyService`
documents those that every call can raise. `operations.py` turns each call into a ledger command.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Any, TypeVar

from quorate.consensus import arguments, operations
from quorate.consensus.errors import ConsensusError
from quorate.consensus.ledger.claim import Decision
from quorate.consensus.ledger.executed import Outcome
from quorate.consensus.ledger_calls import LedgerCalls, aresult, result
from quorate.consensus.operations import (
    OPERATION_KEYS_MAX,
    BindAnswer,
    CancelAnswer,
    ClaimAnswer,
    ExecuteAnswer,
    Operation,
    Pair,
    ShareRow,
    UnbindAnswer,
)

Item = TypeVar("Item")
Key = TypeVar("Key", int, Pair)
TIMEOUT_S = 5.0


class KeyCalls:
    """Base of `KeyService`, which sets `_calls`.

    `_calls.ask` proposes an operation and waits for its answer, and `_calls.start` returns a future instead. The `_all`
    variants take several operations and join their answers.
    """

    _calls: LedgerCalls

    def reserve_future(self, count: int, *, timeout_s: float = TIMEOUT_S) -> Future[range]:
        """Reserve a block of keys without blocking, and return a future. See `KeyService.reserve`."""
        return self._calls.start(operations.reserve(count), timeout_s)

    def reserve(self, count: int, *, timeout_s: float = TIMEOUT_S) -> range:
        """Reserve a block of keys that no other call will ever get.

        A key is a positive integer. After `OutcomeUnknown`, some keys may remain unused, but none is given out twice.

        Args:
            count: Number of keys, from 1 to 1,048,576.
            timeout_s: Deadline in seconds.

        Returns:
            The reserved keys, which are consecutive.
        """
        return self._calls.ask(operations.reserve(count), timeout_s)

    async def areserve(self, count: int, *, timeout_s: float = TIMEOUT_S) -> range:
        """Reserve a block of keys from asyncio code. See `KeyService.reserve`."""
        return await aresult(self.reserve_future(count, timeout_s=timeout_s), timeout_s)

    def skip_keys(self, first_key: int, next_key: int, *, unless_above: int, timeout_s: float = TIMEOUT_S) -> None:
        """Advance the key counter, and refuse nodes before version 0.8 from then on. For internal use.

        Args:
            first_key: The new start of `reserved_keys`.
            next_key: The lowest key that may be reserved afterward.
            unless_above: Change no keys if `high_water` is above this.
            timeout_s: Deadline in seconds.
        """
        self._calls.ask(operations.skip_keys(first_key, next_key, unless_above), timeout_s)

    def claim_future(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> Future[list[ClaimAnswer]]:
        """Claim keys without blocking, and return a future. See `KeyService.claim`."""
        return self._start_all(operations.claim, arguments.pairs(pairs), timeout_s)

    def claim(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> list[ClaimAnswer]:
        """Claim the exclusive right to run each key.

        A claim belongs to this node's session. End it with `execute`, `fail`, `release` or `doubt`. If the session
        closes first, the next node that claims the key gets `ClaimKind.RECOVER`. `lease` says how long this node can
        rely on its claims.

        Args:
            pairs: `(key, after)` pairs. `after` is 0 for a first run; for a retry it is the attempt that was passed to
                `fail`.
            timeout_s: Deadline in seconds.

        Returns:
            One `ClaimAnswer` per pair, in order. The caller holds the claim if the answer's `kind` is in `TAKEN`.

        Raises:
            Refused: A key was never reserved.
        """
        return self._ask_all(operations.claim, arguments.pairs(pairs), timeout_s)

    async def aclaim(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> list[ClaimAnswer]:
        """Claim keys from asyncio code. See `KeyService.claim`."""
        return await aresult(self.claim_future(pairs, timeout_s=timeout_s), timeout_s)

    def execute_future(
        self,
        keys: Sequence[int] | Sequence[Pair],
        *,
        outcome: Outcome | str = Outcome.DONE,
        timeout_s: float = TIMEOUT_S,
    ) -> Future[list[ExecuteAnswer]]:
        """Mark keys as executed without blocking, and return a future. See `KeyService.execute`."""
        return self._calls.start_all(_execute_parts(keys, outcome), timeout_s)

    def execute(
        self,
        keys: Sequence[int] | Sequence[Pair],
        *,
        outcome: Outcome | str = Outcome.DONE,
        timeout_s: float = TIMEOUT_S,
    ) -> list[ExecuteAnswer]:
        """Mark keys as executed, without running anything. The mark is permanent, and the call is safe to repeat.

        Args:
            keys: Keys, or `(key, attempt)` pairs for claimed keys, with the attempt from the `ClaimAnswer`.
            outcome: The `Outcome` to record. A key keeps its first outcome.
            timeout_s: Deadline in seconds.

        Returns:
            One `ExecuteAnswer` per key, in order.

        Raises:
            Refused: A key was never reserved, or an attempt was never granted.
        """
        return self._calls.ask_all(_execute_parts(keys, outcome), timeout_s)

    async def aexecute(
        self,
        keys: Sequence[int] | Sequence[Pair],
        *,
        outcome: Outcome | str = Outcome.DONE,
        timeout_s: float = TIMEOUT_S,
    ) -> list[ExecuteAnswer]:
        """Mark keys as executed from asyncio code. See `KeyService.execute`."""
        return await aresult(self.execute_future(keys, outcome=outcome, timeout_s=timeout_s), timeout_s)

    def release_future(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> Future[list[bool]]:
        """Give up claims without blocking, and return a future. See `KeyService.release`."""
        return self._start_all(operations.release, arguments.pairs(pairs), timeout_s)

    def release(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> list[bool]:
        """Give up claims on keys that were not run, so that any node can claim them again.

        Args:
            pairs: `(key, attempt)` pairs, with the attempt from the `ClaimAnswer`.
            timeout_s: Deadline in seconds.

        Returns:
            For each pair, in order, whether it was a claim of this session and is now released.

        Raises:
            Refused: A key was never reserved.
        """
        return self._ask_all(operations.release, arguments.pairs(pairs), timeout_s)

    async def arelease(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> list[bool]:
        """Give up claims from asyncio code. See `KeyService.release`."""
        return await aresult(self.release_future(pairs, timeout_s=timeout_s), timeout_s)

    def acknowledge_future(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> Future[None]:
        """Record that the runs of these claims must never be repeated. For internal use."""
        return self._calls.start(operations.acknowledge(pairs), timeout_s)

    def fail_future(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> Future[list[bool]]:
        """Record failed attempts without blocking, and return a future. See `KeyService.fail`."""
        return self._start_all(operations.fail, arguments.pairs(pairs), timeout_s)

    def fail(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> list[bool]:
        """Record that claimed attempts failed. The next attempt is claimed with `(key, attempt)`.

        Store the retry durably before this call. Afterwards, a claim with the old `after` value gets `ClaimKind.STALE`.

        Args:
            pairs: `(key, attempt)` pairs, with the attempt from the `ClaimAnswer`.
            timeout_s: Deadline in seconds.

        Returns:
            For each pair, in order, whether it was a claim of this session and has now ended.

        Raises:
            Refused: A key was never reserved.
        """
        return self._ask_all(operations.fail, arguments.pairs(pairs), timeout_s)

    async def afail(self, pairs: Sequence[Pair], *, timeout_s: float = TIMEOUT_S) -> list[bool]:
        """Record failed attempts from asyncio code. See `KeyService.fail`."""
        return await aresult(self.fail_future(pairs, timeout_s=timeout_s), timeout_s)

    def doubt_future(self, keys: Sequence[int], why: str, *, timeout_s: float = TIMEOUT_S) -> Future[list[int]]:
        """Put claimed keys in doubt without blocking, and return a future. See `KeyService.doubt`."""
        return self._start_all(lambda part: operations.doubt(part, why), arguments.keys(keys), timeout_s)

    def doubt(self, keys: Sequence[int], why: str, *, timeout_s: float = TIMEOUT_S) -> list[int]:
        """Put claimed keys in doubt, because it is unknown whether an earlier attempt had its effect.

        No node can claim a key in doubt until `resolve` is called for it.

        Args:
            keys: Keys that this session has claimed.
            why: The reason, for the operator. Long text is truncated.
            timeout_s: Deadline in seconds.

        Returns:
            The keys that were claimed by this session and are now in doubt.

        Raises:
            Refused: A key was never reserved.
        """
        return self._ask_all(lambda part: operations.doubt(part, why), arguments.keys(keys), timeout_s)

    async def adoubt(self, keys: Sequence[int], why: str, *, timeout_s: float = TIMEOUT_S) -> list[int]:
        """Put claimed keys in doubt from asyncio code. See `KeyService.doubt`."""
        return await aresult(self.doubt_future(keys, why, timeout_s=timeout_s), timeout_s)

    def resolve_future(
        self, keys: Sequence[int], decision: Decision, *, timeout_s: float = TIMEOUT_S
    ) -> Future[list[int]]:
        """Resolve keys in doubt without blocking, and return a future. See `KeyService.resolve`."""
        return self._start_all(lambda part: operations.resolve(part, decision), arguments.keys(keys), timeout_s)

    def resolve(self, keys: Sequence[int], decision: Decision, *, timeout_s: float = TIMEOUT_S) -> list[int]:
        """Record an operator's decision about keys in doubt.

        Args:
            keys: The keys to resolve. Keys that are not in doubt are ignored.
            decision: `Decision.EXECUTED` marks them as done; `Decision.RETRY` lets them be claimed again.
            timeout_s: Deadline in seconds.

        Returns:
            The keys that were in doubt.

        Raises:
            Refused: A key was never reserved.
        """
        return self._ask_all(lambda part: operations.resolve(part, decision), arguments.keys(keys), timeout_s)

    async def aresolve(self, keys: Sequence[int], decision: Decision, *, timeout_s: float = TIMEOUT_S) -> list[int]:
        """Resolve keys in doubt from asyncio code. See `KeyService.resolve`."""
        return await aresult(self.resolve_future(keys, decision, timeout_s=timeout_s), timeout_s)

    def bind_future(self, value: str, key: int, until_ms: int, *, timeout_s: float = TIMEOUT_S) -> Future[BindAnswer]:
        """Bind a unique value to a key without blocking, and return a future. See `KeyService.bind`."""
        return self._calls.start(operations.bind(value, key, until_ms), timeout_s)

    def bind(self, value: str, key: int, until_ms: int, *, timeout_s: float = TIMEOUT_S) -> BindAnswer:
        """Bind a unique value (an idempotency key) to a key, unless the value is already bound.

        The binding lasts until `until_ms` has passed and its key has been executed.

        Args:
            value: The unique value, at most 1,024 characters.
            key: A reserved key.
            until_ms: The earliest end of the binding, in milliseconds since the Unix epoch.
            timeout_s: Deadline in seconds.

        Returns:
            A `BindAnswer` with the key that owns the value, which is `key` only if the value was free or already bound
            to it.

        Raises:
            Refused: The key was never reserved.
        """
        return self._calls.ask(operations.bind(value, key, until_ms), timeout_s)

    async def abind(self, value: str, key: int, until_ms: int, *, timeout_s: float = TIMEOUT_S) -> BindAnswer:
        """Bind a unique value to a key from asyncio code. See `KeyService.bind`."""
        return await aresult(self.bind_future(value, key, until_ms, timeout_s=timeout_s), timeout_s)

    def bind_many(
        self, bindings: Sequence[tuple[str, int, int] | tuple[str, int, int, int]], *, timeout_s: float = TIMEOUT_S
    ) -> list[BindAnswer | ConsensusError]:
        """Call `bind` for each `(value, key, until_ms)` concurrently, and return each answer or error.

        A fourth item, unless it is 0, is a fingerprint: a 64-bit number that is stored with a new binding and returned
        in `BindAnswer.fingerprint`. After the first one, members that run version 0.7 or earlier are refused.
        """
        return self._calls.ask_each([operations.bind(*each) for each in bindings], timeout_s)

    def confirm_many(
        self, bindings: Sequence[tuple[str, int]], *, timeout_s: float = TIMEOUT_S
    ) -> list[bool | ConsensusError]:
        """Call `confirm` for each `(value, key)` concurrently, and return each answer or error."""
        return self._calls.ask_each([operations.confirm(*each) for each in bindings], timeout_s)

    def confirm_future(self, value: str, key: int, *, timeout_s: float = TIMEOUT_S) -> Future[bool]:
        """Confirm a binding without blocking, and return a future. See `KeyService.confirm`."""
        return self._calls.start(operations.confirm(value, key), timeout_s)

    def confirm(self, value: str, key: int, *, timeout_s: float = TIMEOUT_S) -> bool:
        """Record that the work for a bound value has been stored durably, for example in Kafka.

        Later `bind` calls for the value report `confirmed=True`.

        Args:
            value: The unique value.
            key: The key that `bind` returned.
            timeout_s: Deadline in seconds.

        Returns:
            `False` if the value is no longer bound to this key, otherwise `True`.
        """
        return self._calls.ask(operations.confirm(value, key), timeout_s)

    async def aconfirm(self, value: str, key: int, *, timeout_s: float = TIMEOUT_S) -> bool:
        """Confirm a binding from asyncio code. See `KeyService.confirm`."""
        return await aresult(self.confirm_future(value, key, timeout_s=timeout_s), timeout_s)

    def unbind_future(self, value: str, *, timeout_s: float = TIMEOUT_S) -> Future[UnbindAnswer]:
        """Free a unique value without blocking, and return a future. See `KeyService.unbind`."""
        return self._calls.start(operations.unbind(value), timeout_s)

    def unbind(self, value: str, *, timeout_s: float = TIMEOUT_S) -> UnbindAnswer:
        """Free a unique value early, provided that its key has been executed.

        Args:
            value: The unique value.
            timeout_s: Deadline in seconds.

        Returns:
            An `UnbindAnswer` with the key that owned the value and whether the value is now free.

        Raises:
            NoQuorum: No quorum was reachable.
        """
        return self._calls.ask(operations.unbind(value), timeout_s)

    async def aunbind(self, value: str, *, timeout_s: float = TIMEOUT_S) -> UnbindAnswer:
        """Free a unique value from asyncio code. See `KeyService.unbind`."""
        return await aresult(self.unbind_future(value, timeout_s=timeout_s), timeout_s)

    def cancel_future(self, keys: Sequence[int], *, timeout_s: float = TIMEOUT_S) -> Future[list[CancelAnswer]]:
        """Cancel keys without blocking, and return a future. See `KeyService.cancel`."""
        return self._start_all(operations.cancel, arguments.keys(keys), timeout_s)

    def cancel(self, keys: Sequence[int], *, timeout_s: float = TIMEOUT_S) -> list[CancelAnswer]:
        """Mark keys as executed with the outcome `CANCELLED`, unless they are claimed or already executed.

        Args:
            keys: The keys to cancel.
            timeout_s: Deadline in seconds.

        Returns:
            One `CancelAnswer` per key, in order.

        Raises:
            Refused: A key was never reserved.
        """
        return self._ask_all(operations.cancel, arguments.keys(keys), timeout_s)

    async def acancel(self, keys: Sequence[int], *, timeout_s: float = TIMEOUT_S) -> list[CancelAnswer]:
        """Cancel keys from asyncio code. See `KeyService.cancel`."""
        return await aresult(self.cancel_future(keys, timeout_s=timeout_s), timeout_s)

    def share_future(self, rows: Sequence[ShareRow], *, timeout_s: float = TIMEOUT_S) -> Future[list[int]]:
        """Request parts of cluster-wide totals without blocking, and return a future. See `KeyService.share`."""
        return self._calls.start(operations.share(rows), timeout_s)

    def share(self, rows: Sequence[ShareRow], *, timeout_s: float = TIMEOUT_S) -> list[int]:
        """Request parts of cluster-wide totals, such as a number of connections or calls per minute.

        This node gets the amount that it requests, or as much as the other nodes leave free. It keeps that amount until
        it requests less or its session closes.

        Args:
            rows: One `ShareRow` per total.
            timeout_s: Deadline in seconds.

        Returns:
            The amount that this node now holds of each total, in order.

        Raises:
            Refused: 1,000 totals are already in use.
            NoQuorum: No quorum was reachable.
        """
        return self._calls.ask(operations.share(rows), timeout_s)

    async def ashare(self, rows: Sequence[ShareRow], *, timeout_s: float = TIMEOUT_S) -> list[int]:
        """Request parts of cluster-wide totals from asyncio code. See `KeyService.share`."""
        return await aresult(self.share_future(rows, timeout_s=timeout_s), timeout_s)

    def command_future(self, fields: Sequence[Any], *, timeout_s: float = TIMEOUT_S) -> Future[Any]:
        """Apply a command to a custom table without blocking, and return a future. See `KeyService.command`."""
        return self._calls.start(operations.command(fields), timeout_s)

    def command(self, fields: Sequence[Any], *, timeout_s: float = TIMEOUT_S) -> Any:
        """Apply a command to one of the custom `tables` on every member.

        Args:
            fields: `[opcode, ...]` as plain msgpack data, at most 50,000 bytes when encoded.
            timeout_s: Deadline in seconds.

        Returns:
            The value that the table's `apply` returned.

        Raises:
            Refused: The table raised `CommandRefused`, or no table has this opcode.
        """
        return self._calls.ask(operations.command(fields), timeout_s)

    async def acommand(self, fields: Sequence[Any], *, timeout_s: float = TIMEOUT_S) -> Any:
        """Apply a command to a custom table from asyncio code. See `KeyService.command`."""
        return await aresult(self.command_future(fields, timeout_s=timeout_s), timeout_s)

    def barrier_future(self, *, timeout_s: float = TIMEOUT_S) -> Future[None]:
        """Bring the local replica up to date without blocking, and return a future. See `KeyService.barrier`."""
        return self._calls.start(operations.barrier(), timeout_s)

    def barrier(self, *, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until the local replica contains everything that was committed before this call.

        Args:
            timeout_s: Deadline in seconds.
        """
        self._calls.ask(operations.barrier(), timeout_s)

    async def abarrier(self, *, timeout_s: float = TIMEOUT_S) -> None:
        """Bring the local replica up to date from asyncio code. See `KeyService.barrier`."""
        await aresult(self.barrier_future(timeout_s=timeout_s), timeout_s)

    def flush_future(self, *, timeout_s: float = TIMEOUT_S) -> Future[None]:
        """Flush answered calls to disk without blocking, and return a future. See `KeyService.flush`."""
        return self._calls.start(operations.flush(), timeout_s)

    def flush(self, *, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until every call that was answered before this one is on the disks of a quorum.

        This is needed only with `SyncMode.INTERVAL`.

        Args:
            timeout_s: Deadline in seconds.
        """
        self._calls.ask(operations.flush(), timeout_s)

    async def aflush(self, *, timeout_s: float = TIMEOUT_S) -> None:
        """Flush answered calls to disk from asyncio code. See `KeyService.flush`."""
        await aresult(self.flush_future(timeout_s=timeout_s), timeout_s)

    def close_session(self, number: int, *, timeout_s: float = TIMEOUT_S) -> None:
        """Close the session of another node immediately, so that its claims can be taken over before its lease expires.

        Call this only with proof that the node and everything it was running have stopped; an unresponsive node may
        still be running. The call is safe to repeat.

        Args:
            number: The session number, from `sessions`.
            timeout_s: Deadline in seconds.
        """
        self._calls.ask(operations.close_session(number), timeout_s)

    def repeat_future(self, call_id: str, *, timeout_s: float = TIMEOUT_S) -> Future[Any]:
        """Repeat a call with an unknown outcome without blocking, and return a future. See `KeyService.repeat`."""
        return self._calls.repeat(call_id, timeout_s)

    def repeat(self, call_id: str, *, timeout_s: float = TIMEOUT_S) -> Any:
        """Repeat a call that raised `OutcomeUnknown`. It takes effect once, however often it is repeated.

        Args:
            call_id: The `call_id` of the exception. It is valid in this process only, for about a minute.
            timeout_s: Deadline in seconds.

        Returns:
            The answer of the original call.

        Raises:
            OutcomeUnknown: There is still no answer. If the new exception has no `call_id`, read the state instead.
        """
        return result(self.repeat_future(call_id, timeout_s=timeout_s), timeout_s)

    async def arepeat(self, call_id: str, *, timeout_s: float = TIMEOUT_S) -> Any:
        """Repeat a call with an unknown outcome from asyncio code. See `KeyService.repeat`."""
        return await aresult(self.repeat_future(call_id, timeout_s=timeout_s), timeout_s)

    def _ask_all(
        self, operation: Callable[[Sequence[Key]], Operation[list[Item]]], keys: Sequence[Key], timeout_s: float
    ) -> list[Item]:
        return self._calls.ask_all([operation(part) for part in _split_keys(keys)], timeout_s)

    def _start_all(
        self, operation: Callable[[Sequence[Key]], Operation[list[Item]]], keys: Sequence[Key], timeout_s: float
    ) -> Future[list[Item]]:
        return self._calls.start_all([operation(part) for part in _split_keys(keys)], timeout_s)


def _execute_parts(
    keys: Sequence[int] | Sequence[Pair], outcome: Outcome | str
) -> list[Operation[list[ExecuteAnswer]]]:
    checked_outcome = arguments.member("outcome", Outcome, outcome)
    return [operations.execute(part, checked_outcome) for part in _split_keys(arguments.keys_or_pairs(keys))]


def _split_keys(keys: Sequence[Key]) -> list[Sequence[Key]]:
    """Split the keys into parts that each fit in one operation."""
    return [keys[start : start + OPERATION_KEYS_MAX] for start in range(0, len(keys), OPERATION_KEYS_MAX)]
