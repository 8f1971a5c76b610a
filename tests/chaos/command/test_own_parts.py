"""Tests of how `quorate chaos` loads a user's own handler module and node settings file."""

import pytest

from quorate.cluster.chaos.load.workload import HANDLERS
from quorate.cluster.chaos.user_config import environment_of, load_user_handler, load_user_settings
from quorate.cluster.values.errors import SettingsError

pytestmark = pytest.mark.slow


def test_the_guarantee_is_the_handlers_own():
    assert load_user_handler(HANDLERS, "chaos_at_most_once").guarantee == "at-most-once"
    assert load_user_handler(HANDLERS, "chaos_append").guarantee == "at-least-once"


def test_a_check_is_no_second_handler(tmp_path, monkeypatch):
    (tmp_path / "paying.py").write_text(
        "from quorate import checks, handler\n"
        "@handler(guarantee='exactly-once', check=checks.callback(lambda number: False, settle_s=1))\n"
        "def pay(number): pass\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    assert load_user_handler("paying", "").name == "pay"


@pytest.mark.parametrize(
    ("module", "name", "message"),
    [
        ("nowhere", "chaos_append", "'nowhere' cannot be loaded"),
        (HANDLERS, "", "choose one with --task: chaos_append, "),
        (HANDLERS, "chaos_apend", "chaos_append"),
        ("json", "", "no handler"),
    ],
)
def test_a_handler_is_never_guessed(module, name, message):
    with pytest.raises(SettingsError, match=message):
        load_user_handler(module, name)


def test_settings_that_point_to_the_real_cluster_are_ignored(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text(
        'peers = ["real:7000"]\ndata-dir = "/real"\ninsecure = true\nsync = "interval"\nworkers = 3\n'
        '[kafka]\n"sasl.password" = "real"\n'
    )
    settings, left_out = load_user_settings(file)
    assert left_out == ["data_dir", "insecure", "kafka", "peers"]
    assert environment_of(settings).items() >= {("QUORATE_SYNC", "interval"), ("QUORATE_WORKERS", "3")}
    assert "real" not in f"{settings} {settings.kafka_properties}"


@pytest.mark.parametrize(
    ("line", "message"),
    [("workers = 1.5", "a whole number"), ('sync = "never"', "always, interval"), ("snyc = 1", "unknown setting")],
)
def test_a_wrong_setting_is_named_before_anything_starts(tmp_path, line, message):
    (tmp_path / "node.toml").write_text(line)
    with pytest.raises(SettingsError, match=message):
        load_user_settings(tmp_path / "node.toml")
