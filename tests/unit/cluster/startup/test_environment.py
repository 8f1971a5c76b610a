from quorate.cluster.values.configuration.environment import misspelling_warnings


def test_a_misspelt_variable_is_named_with_the_right_one() -> None:
    names = ["QUORATE_WORKER", "QUORATE_WORKERS", "QUORATE_KAFKA_SASL_USERNAME", "QUORATE_SHOP_COLOUR", "HOME"]
    assert misspelling_warnings(names) == ["QUORATE_WORKER has no effect: did you mean QUORATE_WORKERS?"]


def test_the_service_links_of_kubernetes_are_no_misspellings() -> None:
    suffixes = ("PORT", "SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_GRPC", "PORT_7002_TCP", "PORT_7002_TCP_ADDR")
    names = [f"QUORATE_{service}_{suffix}" for service in ("WORKERS", "SUBMIT", "WEB_PROXY") for suffix in suffixes]
    assert misspelling_warnings(names) == []
    assert misspelling_warnings(["QUORATE_SUBMITS_PORT"])


def test_the_variable_of_the_imitation_of_celery_gets_a_warning():
    [warning] = misspelling_warnings(["QUORATE_CELERY_ALIAS"])
    assert "the real Celery" in warning
