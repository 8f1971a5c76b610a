"""What a secured Kafka wants to see, as operators write it down; what they may not change; and that no password is shown."""

from __future__ import annotations

import traceback
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate.cluster.cli.main import app
from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.configuration.kafka_properties import (
    REFUSED,
    kafka_access,
    overlaid,
    properties_of_environment,
    read_properties_file,
)
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.settings import NodeSettings

SECRET = "hunter2-hunter2"
FILE = "security.protocol=SASL_SSL\nsasl.username=alice\n"


def given(folder: Path, text: str | bytes) -> Path:
    file = folder / "client.properties"
    file.write_bytes(text.encode() if isinstance(text, str) else text)
    return file


@pytest.mark.parametrize(
    "saved",
    [
        FILE.encode(),
        b"\xef\xbb\xbf" + FILE.replace("\n", "\r\n").encode(),
        b"# ours\n! also\n\n  security.protocol : SASL_SSL  \n\tsasl.username   alice",
        b"security.protocol=\\\n   SASL_SSL\nsasl.user\\\n  name=alice\n",
    ],
)
def test_a_properties_file_is_read_as_people_save_it(tmp_path: Path, saved: bytes) -> None:
    assert read_properties_file(given(tmp_path, saved)) == {"security.protocol": "SASL_SSL", "sasl.username": "alice"}


def test_a_value_may_hold_what_separates_names_from_values(tmp_path: Path) -> None:
    file = given(tmp_path, "sasl.password = a=b:c #d\\\\e \\u00e4\nssl.ca.location=/a b/ca.pem\n")
    assert read_properties_file(file) == {"sasl.password": "a=b:c #d\\e ä", "ssl.ca.location": "/a b/ca.pem"}


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("Security.Protocol=SSL", "line 2: 'Security.Protocol' must be in lower case, as in 'security.protocol'"),
        (f"sasl.password=\\u{SECRET}", r"line 2 has an invalid \\u escape"),
        ("sasl.username=a\\\r\n b\r=c", "line 4 is not a property"),
        (f"={SECRET}", "line 2 is not a property"),
        (f"{SECRET} {SECRET}", "line 2 is not a property"),
    ],
)
def test_a_wrong_line_is_named_and_its_value_is_not(tmp_path: Path, line: str, said: str) -> None:
    with pytest.raises(SettingsError, match=said) as refused:
        read_properties_file(given(tmp_path, f"# ours\n{line}\n"))
    assert SECRET not in str(refused.value)


def test_a_login_module_of_java_is_understood(tmp_path: Path) -> None:
    file = given(
        tmp_path,
        "bootstrap.servers=a:1, b:2\nsasl.mechanism=PLAIN\nkey.serializer=x\nssl.endpoint.identification.algorithm=\n"
        "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\\n"
        """  username="alice" password='it"s; = \\\\\\\\ fine';\n""",
    )
    access = kafka_access("", file, {})
    assert access.addresses == "a:1,b:2"
    assert dict(access.properties) == {
        "sasl.mechanisms": "PLAIN",
        "sasl.username": "alice",
        "sasl.password": 'it"s; = \\ fine',
        "ssl.endpoint.identification.algorithm": "none",
    }


def test_variables_are_properties_but_for_those_that_kubernetes_sets() -> None:
    assert properties_of_environment(
        {
            "QUORATE_KAFKA": "h:1",
            "QUORATE_KAFKA_CONFIG": "file",
            "QUORATE_KAFKA_SASL_USERNAME": "alice",
            "QUORATE_KAFKA_SSL_CA_LOCATION": "",
            "QUORATE_KAFKA_PORT": "tcp://10.0.0.1:9092",
            "QUORATE_KAFKA_PORT_9092_TCP_ADDR": "10.0.0.1",
            "QUORATE_KAFKA_SERVICE_HOST": "10.0.0.1",
            "QUORATE_KAFKA_SERVICE_PORT_TCP_CLIENT": "9092",
            "QUORATE_KAFKA_BOOTSTRAP_SERVICE_HOST": "10.0.0.1",
            "QUORATE_KAFKA_BOOTSTRAP_PORT_9092_TCP": "tcp://10.0.0.1:9092",
        }
    ) == {"sasl.username": "alice"}


@pytest.mark.parametrize("name", REFUSED)
def test_what_the_promise_needs_is_refused_by_name_with_the_reason(name: str) -> None:
    with pytest.raises(SettingsError) as refused:
        kafka_access("h:1", None, {name: "1"})
    assert f"{name} ({REFUSED[name]})" in str(refused.value)


def test_the_file_that_confluent_cloud_generates_is_accepted(tmp_path: Path) -> None:
    file = given(tmp_path, f"bootstrap.servers=h:1\n{FILE}session.timeout.ms=45000\nclient.id=ccloud-python-client-7\n")
    consumer = kafka_access("", file, {}).consumer({"session.timeout.ms": 6_000})
    assert (consumer["session.timeout.ms"], consumer["client.id"]) == (6_000, "ccloud-python-client-7")
    assert consumer["group.protocol"] == "classic"


def test_a_secret_may_stand_in_a_file_of_its_own(tmp_path: Path) -> None:
    (tmp_path / "password").write_text(f"{SECRET}\n")
    access = kafka_access("h:1", None, {"sasl.password.file": str(tmp_path / "password")})
    assert access.get("sasl.password") == SECRET
    for wrong in (SECRET, str(tmp_path)):
        with pytest.raises(SettingsError, match=r"the file named by sasl\.password\.file cannot be read") as refused:
            kafka_access("h:1", None, {"sasl.password.file": wrong})
        assert SECRET not in "".join(traceback.format_exception(refused.value))


def test_what_wins_replaces_the_same_said_in_another_way() -> None:
    assert overlaid({"sasl.password": "a", "sasl.mechanism": "PLAIN"}, {"sasl.password.file": "f"}) == {
        "sasl.password.file": "f",
        "sasl.mechanisms": "PLAIN",
    }
    assert overlaid({"sasl.password.file": "f"}, {"sasl.password": "a"}) == {"sasl.password": "a"}


def test_no_secret_is_shown_by_what_holds_it() -> None:
    properties = {"sasl.password": SECRET, "sasl.username": "alice"}
    settings = NodeSettings(
        listen="h:1", kafka="h:9", data_dir=Path(), handlers=("m",), kafka_properties=properties
    ).checked()
    access = settings.kafka_access
    assert access.get("sasl.password") == SECRET
    assert settings.checked() == settings
    assert SECRET not in f"{settings!r} {access!r} {access} {settings}"
    assert access.without_secrets(f"bad {SECRET}") == "bad ***"


def test_a_client_gets_all_but_the_addresses_from_its_caller_first() -> None:
    settings = KafkaAccess.of("h:1").client({"group.id": "g"})
    assert settings == {"group.id": "g", "bootstrap.servers": "h:1", "socket.timeout.ms": 10_000}
    assert KafkaAccess("h:1", (("linger.ms", "9"),)).client({"linger.ms": 1})["linger.ms"] == "9"


NODE = ("--listen", "h:1", "--handlers", "m", "--data-dir", "d")


@pytest.mark.parametrize(
    ("table", "environment", "flags", "said"),
    [
        ("", {}, [], "no Kafka broker given"),
        ("[kafka]\nbootstrap.servers = 'nowhere'", {}, [], "--kafka has 'nowhere'"),
        ("[kafka]\nbootstrap.servers = 'nowhere'", {"QUORATE_KAFKA": "env"}, [], "--kafka has 'env'"),
        ("[kafka]\nacks = 0", {}, ["--kafka", "h:2"], "acks ("),
        ("[kafka]\nsasl.Username = 'x'", {}, ["--kafka", "h:2"], "must be in lower case"),
        ("", {"QUORATE_KAFKA_GROUP_ID": "mine"}, ["--kafka", "h:2"], "group.id ("),
        ("[kafka]\nsasl.username = 'x'", {}, ["--kafka-config", "f"], "both given: use one"),
        ("", {}, ["--kafka-config", "none"], "--kafka-config none cannot be read"),
    ],
)
def test_a_node_takes_them_from_its_file_the_environment_and_a_flag(
    tmp_path: Path, table: str, environment: dict[str, str], flags: list[str], said: str
) -> None:
    (tmp_path / "q.toml").write_text(table)
    ended = CliRunner(env={"QUORATE_KAFKA": ""} | environment).invoke(
        app, ["node", "--config", str(tmp_path / "q.toml"), *NODE, *flags]
    )
    assert ended.exit_code == 2
    assert said in ended.stderr


def test_a_property_that_quorate_sets_is_also_refused_from_a_file(tmp_path: Path) -> None:
    (tmp_path / "value").write_text("true")
    with pytest.raises(SettingsError, match=r"remove them: enable\.auto\.commit"):
        kafka_access("h:1", None, {"enable.auto.commit.file": str(tmp_path / "value")})


def test_java_tuning_and_schema_registry_settings_are_ignored(tmp_path: Path) -> None:
    java = "buffer.memory=33554432\nmax.block.ms=9\nmetrics.num.samples=2\nsasl.mechanism=plain\n"
    registry = f"schema.registry.url=x\nbasic.auth.credentials.source=USER_INFO\nbasic.auth.user.info=a:{SECRET}\n"
    assert kafka_access("h:1", given(tmp_path, java + registry), {}).properties == (("sasl.mechanisms", "PLAIN"),)


QUOTES = "remove the quotes, which count as part of the value"


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        (
            'ssl.protocol=TLS\nlinger.ms="5"\ninterceptor.classes=x\nbatch.size=many\nclient.id=ok',
            ': batch.size (Invalid value for configuration property "batch.size"); '
            f"linger.ms ({QUOTES}); unknown to librdkafka: interceptor.classes, ssl.protocol (correct the spelling, or "
            "remove settings that only the Java client has); check",
        ),
        ('security.protocol=SSL\nssl.ca.location="ca.pem"', f"; for ssl.ca.location, {QUOTES}; check"),
        (f'sasl.password.file="{SECRET}"', f"No such file or directory; {QUOTES}"),
        ('bootstrap.servers="127.0.0.1:1"', f"bootstrap.servers is not a list of addresses: {QUOTES}"),
        ("sasl.password=\nhunter2", "unknown to librdkafka: a line without a value"),
    ],
)
def test_one_error_names_every_invalid_property_as_it_was_written(tmp_path: Path, lines: str, said: str) -> None:
    with pytest.raises(SettingsError) as refused:
        connect(kafka_access("", given(tmp_path, f"bootstrap.servers=127.0.0.1:1\n{lines}"), {}), 0)
    assert said in str(refused.value)
    assert "hunter2" not in str(refused.value)


def test_the_extensions_of_an_oauth_login_are_kept():
    login = "OAuthBearerLoginModule required clientId='id' extension_logicalCluster='lkc-1' extension_pool=\"p-2\";"
    access = kafka_access("a:1", None, {"sasl.jaas.config": login})
    assert access.get("sasl.oauthbearer.extensions") == "logicalCluster=lkc-1,pool=p-2"


def test_only_consumers_that_need_no_end_of_partition_read_from_followers():
    access = kafka_access("a:1", None, {"client.rack": "b"})
    assert access.consumer({})["client.rack"] == "b"
    assert "client.rack" not in access.consumer({"enable.partition.eof": True})
