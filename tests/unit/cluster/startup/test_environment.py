import pytest

from quorate.cluster.values.configuration.environment import misspelling_warnings

pytestmark = pytest.mark.unit


def test_a_misspelt_variable_is_named_with_the_right_one() -> None:
    names = ["QUORATE_WORKER", "QUORATE_WORKERS", "QUORATE_KAFKA_SASL_USERNAME", "QUORATE_SHOP_COLOUR", "HOME"]
    assert misspelling_warnings(names) == ["QUORATE_WORKER has no effect: did you mean QUORATE_WORKERS?"]
