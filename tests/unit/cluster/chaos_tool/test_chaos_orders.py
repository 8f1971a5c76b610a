"""The outbox workload of a chaos run."""

from contextlib import closing

import pytest

from quorate import Unavailable
from quorate.cluster.chaos.load.orders import Orders


def test_closing_it_before_its_start_does_not_hide_why_the_run_failed(tmp_path):
    with pytest.raises(Unavailable), closing(Orders("127.0.0.1:1", tmp_path, tmp_path / "effects")):
        raise Unavailable("no node is available")
