"""Which gRPC status a client gets when an error of the ledger reaches the API server."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, NoReturn

import grpc
import pytest

from quorate import Refused, Unavailable, consensus
from quorate.cluster.rpc.caller_errors import error_of_code
from quorate.cluster.server.call_errors import answer, left_s


class Context:
    """Stands in for gRPC's context, and raises the error that the client would raise."""

    def time_remaining(self) -> None:
        return None

    def set_trailing_metadata(self, trailing_metadata: Any, /) -> None:
        raise AssertionError(trailing_metadata)

    def abort(self, code: grpc.StatusCode, details: str) -> NoReturn:
        raise error_of_code("127.0.0.1:7101", code, details, None)


@pytest.mark.parametrize(
    ("raised", "seen"),
    [
        (consensus.NoQuorum, Unavailable),
        (consensus.Refused, Unavailable),
        (consensus.OutcomeUnknown, Unavailable),
        (consensus.InvalidArgument, Refused),
        (Refused, Refused),
    ],
)
def test_a_client_tries_another_node_unless_its_request_is_wrong(
    raised: type[Exception], seen: type[Exception]
) -> None:
    def work() -> None:
        raise raised("a member is not connected")

    with pytest.raises(seen, match="a member is not connected"):
        answer(Context(), work)


@pytest.mark.parametrize(("remaining_s", "spent_s"), [(0.1, 0.05), (2.0, 1.5), (30.0, 29.5)])
def test_a_node_leaves_time_for_its_answer_to_arrive(remaining_s, spent_s):
    assert left_s(SimpleNamespace(time_remaining=lambda: remaining_s)) == pytest.approx(spent_s)
