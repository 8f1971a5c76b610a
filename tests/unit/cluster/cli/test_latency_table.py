import pytest

from quorate.cluster.cli.monitoring.nodes import _trip
from quorate.cluster.values.views import PeerView


@pytest.mark.parametrize(
    ("connected", "trip_ms", "cell"), [(True, None, "connected"), (True, 1.5, "1.5"), (False, 1.5, "disconnected")]
)
def test_only_a_peer_without_a_connection_is_disconnected(connected: bool, trip_ms: float | None, cell: str) -> None:
    peer = PeerView(name="b", peer="", api="", connected=connected, round_trip_ms=trip_ms)
    assert _trip({"b": peer}, "a", "b") == cell
