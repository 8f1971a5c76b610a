"""A Celery application observes the same runs, states, results and events on Quorate as on Redis.

Celery 5.4 cannot serve as the reference, so `make celery-oldest` must not run this file: on Redis, its thread pool loses
events, its gevent pool does not terminate tasks, and it may ignore the order of `-Q`.
"""

import pytest

from tests.integration.celery_apps.comparison.brokers import differences

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]


@pytest.mark.parametrize("seed", [0, 1, 2, 3])
def test_a_scenario_has_the_same_outcome_on_both_brokers(clusters, seed):
    if report := differences(clusters, seed):
        pytest.fail(report, pytrace=False)
