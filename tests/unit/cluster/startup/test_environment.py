import pytest

from quorate.cluster.values.configuration.environment import without_effect

pytestmark = pytest.mark.unit


def test_a_misspelt_variable_is_named_with_the_right_one() -> None:
    names = ["QUORATE_WORKER", "QUORATE_WORKERS", "QUORATE_KAFKA_SASL_USERNAME", "QUORATE_SHOP_COLOUR", "HOME"]
    assert without_effect(names) == ["QUORATE_WORKER has no effect: did you mean QUORATE_WORKERS?"]
