"""The demo's report shows every missing or repeated effect."""

import pytest

from quorate.cluster.local.audit import audit_tasks
from quorate.cluster.local.demo.report import Effect, Report, Tally, tally

PAYMENT, REPORT, NOTIFICATION = KEYS = 1, 2, 3


def test_a_tally_counts_only_its_own_keys_and_the_wait_of_each_first_effect():
    effects = [Effect(1, 0.1), Effect(9, 7.0), Effect(2, 0.3), Effect(1, 5.0)]
    assert tally([1, 2, 3], effects) == Tally(submitted=3, done=2, repeated=1, median_wait_s=0.2, longest_wait_s=0.3)


@pytest.mark.parametrize(
    ("effect_keys", "is_good"),
    [(KEYS, True), ((*KEYS, NOTIFICATION), True), ((*KEYS, PAYMENT), False), ((PAYMENT, NOTIFICATION), False)],
)
def test_the_demo_fails_on_a_missing_effect_or_a_second_payment(effect_keys, is_good):
    effects = [Effect(key, 0.0) for key in effect_keys]
    report = Report(
        audit=audit_tasks(submitted=KEYS, executed=KEYS, effects=effect_keys),
        dead=0,
        seconds_without_leader=1.0,
        elapsed_s=2.0,
        broker="Apache Kafka",
        payments=tally([PAYMENT], effects),
        reports=tally([REPORT], effects),
        notifications=tally([NOTIFICATION], effects),
        checks=0,
        checks_found_paid=0,
    )
    assert report.is_good == is_good
