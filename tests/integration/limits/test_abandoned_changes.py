"""A change is dropped when its caller gives up, because the caller may since have reversed it through another node."""

import grpc
import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.rpc.operator_calls import CALLS, request_of
from quorate.cluster.rpc.quorate_pb2_grpc import QuorateStub
from quorate.cluster.values.errors import Refused
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]
WITHIN_S = 60.0


@pytest.fixture
def cluster(clusters):
    return clusters.start(2, ())


def test_a_purge_abandoned_without_a_quorum_is_not_applied_later(cluster):
    api = cluster.describe()["nodes"][0]["api"]
    with Client(api, timeout_s=WITHIN_S) as client, grpc.insecure_channel(api) as channel:
        cluster.kill("node2")
        until(lambda: any(not view.leader for view in client.nodes()), "node1 knows that it is alone", WITHIN_S)

        def purge(subject, timeout_s):
            request = request_of(CALLS["ChangeLimit"], {"verb": "purge", "subject": subject})
            return QuorateStub(channel).ChangeLimit.future(request, timeout=timeout_s)

        given_up, awaited = purge("handler:given-up", WITHIN_S), purge("handler:awaited", WITHIN_S)
        assert purge("handler:expired", 0.5).exception() is not None  # it was queued behind the other two
        assert given_up.cancel()

        cluster.start_node("node2")
        awaited.result()
        purge("handler:later", WITHIN_S).result()
        assert {change.subject for change in client.limits().history} == {"handler:awaited", "handler:later"}


def test_the_removal_of_the_last_member_is_refused_with_its_reason(cluster):
    first, second = cluster.describe()["nodes"]
    with Client(first["api"], timeout_s=WITHIN_S) as client:
        assert client.remove_member(second["peer"]) == [first["peer"]]
        with pytest.raises(Refused, match="last node of a group cannot be removed"):
            client.remove_member(first["peer"])
