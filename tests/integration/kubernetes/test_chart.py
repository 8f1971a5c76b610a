"""What the Helm chart renders for given values."""

import base64
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from examples.deploy.generate import FOLDER, generated_files
from quorate.cluster.kafka.topics.topic_rules import SIZE_LIMIT, reverted_settings, wanted_settings
from quorate.cluster.node.results.result_index import slack_s
from quorate.cluster.values.configuration.api_roles import Role, read_callers
from quorate.cluster.values.log.topics import all_groups, all_topics, owner_topic, partitions_of
from quorate.executor.scheduling.capacity.pressure import MEMORY_SHARE_MAX
from tests.unit.cluster.web.test_metrics import assert_query_result, queue_series

EXAMPLE, EVERYTHING = FOLDER / "values.yaml", Path(__file__).with_name("everything.yaml")


@pytest.fixture(autouse=True)
def _needs_helm():
    if shutil.which("helm") is None:
        pytest.skip("Helm is not installed")


def template(values, *options, release="quorate", namespace="shop"):
    command = ["helm", "template", release, FOLDER / "chart", "--namespace", namespace, "--values", values, *options]
    return subprocess.run(command, capture_output=True, text=True)


def render(*arguments, **names):
    """Return the resources by kind and name."""
    done = template(*arguments, **names)
    assert done.returncode == 0, done.stderr
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(done.stdout) if each}


def pod_of(resource):
    return resource["spec"]["template"]["spec"]


def options_of(resource):
    return dict(word.partition("=")[::2] for word in pod_of(resource)["containers"][0]["args"])


def test_the_generated_files_are_current():
    assert [path.name for path, text in generated_files() if path.read_text() != text] == [], "run `make manifest`"


def test_no_change_of_the_workers_touches_the_voters_or_the_updater():
    before = render(EVERYTHING)
    without = render(EVERYTHING, "--set", "workers.shop=null,workers.gpu=null")
    changed = render(EVERYTHING, "--set", "workers.shop.image=other,workers.new.image=new,workers.new.celeryApp=new")
    assert ("Deployment", "quorate-workers-shop") not in without
    for name in (("StatefulSet", "quorate"), ("Deployment", "quorate-updater")):
        assert before[name] == without[name] == changed[name]


def secrets_of(pod):
    """Return the keys of Secrets that a pod gets as files, and those that it gets as variables."""
    files = {item["key"] for volume in pod["volumes"] if "secret" in volume for item in volume["secret"]["items"]}
    sources = [variable.get("valueFrom", {}) for variable in pod["containers"][0]["env"]]
    return files, {source["secretKeyRef"]["key"] for source in sources if "secretKeyRef" in source}


def tokens_of(resources):
    """Return the keys of the generated Secret, and the role of each token in the voters' file."""
    data = {key: base64.b64decode(text).decode() for key, text in resources["Secret", "quorate-tokens"]["data"].items()}
    return data, {caller.token: caller.role for caller in read_callers(data["tokens"], "tokens")}


def test_workers_get_the_api_addresses_and_one_token_file_with_the_worker_role():
    resources = render(EXAMPLE, "--set", "workers.mail.image=mail,workers.mail.celeryApp=mail")
    workers = resources["Deployment", "quorate-workers-shop"]
    pod, options = pod_of(workers), options_of(workers)
    assert secrets_of(pod) == ({"ca.crt", "worker"}, set())
    assert pod["automountServiceAccountToken"] is False
    assert options["--api"].endswith(":7001")
    assert "--node" not in options
    mounts = pod["containers"][0]["volumeMounts"]
    assert not any("subPath" in mount for mount in mounts)  # Kubernetes would not update such a file
    data, roles = tokens_of(resources)
    assert [roles[data[key]] for key in ("read", "submit", "worker", "operate")] == sorted(roles.values())
    assert roles[data["worker"]] is Role.WORKER


def test_a_group_can_run_celery_worker_with_the_voters_as_its_broker():
    resources = render(EVERYTHING)
    pod = pod_of(resources["Deployment", "quorate-workers-celery"])
    [container] = pod["containers"]
    variables = {each["name"]: each.get("value") for each in container["env"]}
    assert " ".join(container["command"] + container["args"]) == (
        "celery --app=shop.celery:app worker --hostname=celery@$(POD) --queues=celery,mail.eu --concurrency=4"
    )
    assert variables["CELERY_BROKER_URL"] == f"quorate://{variables['QUORATE_API']}"
    assert variables.keys() >= {"QUORATE_TOKEN_FILE", "QUORATE_CA"}
    assert secrets_of(pod) == ({"ca.crt", "worker"}, set())
    data, roles = tokens_of(resources)
    assert roles[data["worker"]] is Role.WORKER
    assert pod["terminationGracePeriodSeconds"] == 3615


def test_the_probes_of_celery_worker_ping_only_their_own_pod(tmp_path):
    [container] = pod_of(render(EVERYTHING)["Deployment", "quorate-workers-celery"])["containers"]
    [command] = {tuple(probe["exec"]["command"]) for name, probe in container.items() if name.endswith("Probe")}
    (tmp_path / "celery").symlink_to(shutil.which("echo"))
    variables = {"PATH": f"{tmp_path}:/usr/bin:/bin", "POD": "pod-1"}
    words = subprocess.run(command, env=variables, capture_output=True, text=True, check=True).stdout.split()
    assert words[:4] == ["--app=shop.celery:app", "inspect", "ping", "--destination=celery@pod-1"]


def test_a_group_can_use_the_workers_port_instead_of_the_api():
    resources = render(EXAMPLE, "--set", "workers.shop.connect=workers-listen")
    workers = resources["Deployment", "quorate-workers-shop"]
    assert secrets_of(pod_of(workers)) == ({"ca.crt"}, {"submit", "workers"})
    assert options_of(workers)["--node"].endswith(":7003")
    assert "--api" not in options_of(workers)
    data, roles = tokens_of(resources)
    assert set(data) == {"operate", "submit", "read", "workers", "tokens"}
    assert Role.WORKER not in roles.values()
    assert resources["StatefulSet", "quorate"] == render(EXAMPLE)["StatefulSet", "quorate"]


def test_a_group_extends_the_lists_of_its_own_pod_only():
    resources = render(EVERYTHING)
    gpu, shop = (resources["Deployment", f"quorate-workers-{name}"] for name in ("gpu", "shop"))
    assert [volume["name"] for volume in pod_of(gpu)["volumes"]] == ["tmp", "tls", "worker-token", "models"]
    assert [volume["name"] for volume in pod_of(shop)["volumes"]] == ["tmp", "tls", "worker-token"]
    assert (
        options_of(gpu).items() >= {"--celery-app": "models", "--celery-queues": "gpu,celery", "--slots": "1"}.items()
    )
    assert (shop["spec"]["replicas"], "replicas" in gpu["spec"]) == (0, False)


def test_added_fields_keep_the_safe_defaults_beside_them():
    resources = render(EVERYTHING)
    voter = pod_of(resources["StatefulSet", "quorate"])
    assert set(voter["affinity"]) == {"nodeAffinity", "podAntiAffinity"}
    assert voter["securityContext"].items() >= {"runAsUser": 1000, "runAsNonRoot": True, "fsGroup": 10001}.items()
    assert "runAsGroup" not in voter["securityContext"]
    variables = pod_of(resources["Deployment", "quorate-workers-gpu"])["containers"][0]["env"]
    assert [each["value"] for each in variables if each["name"] == "XDG_CACHE_HOME"] == ["/models"]


def test_kafka_properties_keep_their_values():
    variables = pod_of(render(EVERYTHING)["StatefulSet", "quorate"])["containers"][0]["env"]
    assert {"name": "QUORATE_KAFKA_FETCH_MAX_BYTES", "value": "52428800"} in variables


def test_releases_share_neither_topics_nor_cluster_scoped_names():
    prefixes, policies = set(), set()
    for release, namespace in (("quorate", "shop"), ("quorate", "staging"), ("mail", "shop")):
        resources = render(EXAMPLE, release=release, namespace=namespace)
        [options] = [options_of(each) for (kind, _), each in resources.items() if kind == "StatefulSet"]
        prefixes.add(options["--prefix"].replace("$(VOTERS_NAMESPACE)", namespace))
        policies |= {name for kind, name in resources if kind == "ValidatingAdmissionPolicy"}
    assert len(prefixes) == len(policies) == 3


def test_pods_have_time_for_a_graceful_shutdown():
    resources = render(EXAMPLE, "--set", "graceSeconds=120")
    for name, margin_s in ((("StatefulSet", "quorate"), 25), (("Deployment", "quorate-workers-shop"), 15)):
        assert options_of(resources[name])["--grace-s"] == "120"
        assert pod_of(resources[name])["terminationGracePeriodSeconds"] == 120 + margin_s


def test_the_example_has_the_images_user_and_a_memory_limit_that_protects_the_container():
    workers = render(EXAMPLE)["Deployment", "quorate-workers-shop"]
    security = pod_of(workers)["securityContext"]
    assert f"USER {security['runAsUser']}" in (FOLDER / "Dockerfile").read_text().splitlines()
    limit_bytes = int(pod_of(workers)["containers"][0]["resources"]["limits"]["memory"].removesuffix("Gi")) << 30
    assert int(options_of(workers)["--worker-memory-mb"]) * 1_000_000 <= (1 - MEMORY_SHARE_MAX) * limit_bytes


@pytest.mark.parametrize(("voters", "replicas", "ttl_s"), [(3, 3, 86_400), (7, 1, 60), (5, 3, 2_592_001)])
def test_strimzi_has_no_setting_to_revert_and_grants_access_to_everything(voters, replicas, ttl_s):
    values = f"strimzi.cluster=main,strimzi.replicas={replicas},voters.count={voters},resultTtlSeconds={ttl_s}"
    resources, prefix = render(EXAMPLE, "--set", values), "shop.quorate"
    topics = {each["spec"]["topicName"]: each for (kind, _), each in resources.items() if kind == "KafkaTopic"}
    assert set(topics) == {*all_topics(prefix), owner_topic(prefix)}
    for name, topic in topics.items():
        present = {SIZE_LIMIT: "1048588", "min.insync.replicas": "1"} | topic["spec"]["config"]  # the broker's defaults
        assert reverted_settings(name, replicas, present, int(1000 * (ttl_s + slack_s(ttl_s)))) == {}
        assert wanted_settings(name, replicas).keys() <= present.keys()
        assert (topic["spec"]["partitions"], topic["spec"]["replicas"]) == (partitions_of(name, voters), replicas)
        assert topic["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}
    acls = resources["KafkaUser", "shop-quorate"]["spec"]["authorization"]["acls"]
    granted = {acl["resource"]["type"]: acl["resource"]["name"] for acl in acls}
    assert granted == {"topic": f"{prefix}.", "group": f"{prefix}."}
    assert all(group.startswith(granted["group"]) for group in all_groups(prefix))


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ("image=", "image"),
        ("voters.count=4", "count"),
        ("voters.replicas=5", "replicas"),
        ("kafka.brokers={kafka://k:9092}", "brokers"),
        ("workers.mail.handlers={mail}", "image"),
        ("workers.mail.image=mail", "handlers"),
        ("workers.shop.connect=node", "connect"),
        ("workers.shop.celeryWorker=shop", "celeryWorker"),
        ("workers.mail.image=mail,workers.mail.celeryWorker=mail,workers.mail.connect=workers-listen", "celeryWorker"),
        ("workers.shop.autoscaling.max=3,workers.shop.autoscaling.prometheus=p,monitoring.enabled=true", "handlers"),
        ("workers.Mail.image=mail,workers.Mail.celeryApp=mail", "Mail"),
        (
            "workers.shop.autoscaling.max=3,workers.shop.autoscaling.handlers=a,workers.shop.autoscaling.prometheus=p",
            "monitoring",
        ),
    ],
)
def test_wrong_values_are_refused_by_name(values, named):
    done = template(EXAMPLE, "--set", values)
    assert done.returncode != 0
    assert named in done.stderr


def test_the_schema_and_the_default_values_have_the_same_names():
    schema = json.loads((FOLDER / "chart/values.schema.json").read_text())["properties"]
    defaults = yaml.safe_load((FOLDER / "chart/values.yaml").read_text())
    assert set(defaults) == set(schema) - {"global", "enabled"}  # which a parent chart passes


def test_a_users_namespace_variable_does_not_change_the_voters_addresses():
    own = 'workers.shop.container.env=[{"name": "NAMESPACE", "value": "billing"}]'
    variables = {}
    for each in pod_of(render(EXAMPLE, "--set-json", own)["Deployment", "quorate-workers-shop"])["containers"][0][
        "env"
    ]:
        value = each.get("value", "shop" if "metadata.namespace" in str(each) else "")
        for name, earlier in variables.items():  # Kubernetes expands only the variables that come earlier
            value = value.replace(f"$({name})", earlier)
        variables[each["name"]] = value
    assert variables["NAMESPACE"] == "billing"
    assert variables["QUORATE_API"].startswith("quorate-0.quorate.shop.svc:7001,")


@pytest.mark.parametrize(("value", "has_acls"), [("false", False), ("null", True)])
def test_the_kafka_user_has_acls_unless_they_are_turned_off(value, has_acls):
    user = render(EVERYTHING, "--set", f"strimzi.cluster=main,strimzi.acls={value}")["KafkaUser", "shop-quorate"]
    assert ("authorization" in user["spec"]) == has_acls


@pytest.mark.parametrize(("work_s", "expected"), [(20, 20), (7200, 3 * 30)])
def test_autoscaling_asks_for_at_most_one_worker_per_task(tmp_path, work_s, expected):
    values = "workers.gpu.autoscaling.handlers=resize,workers.gpu.autoscaling.workSeconds=30"
    [trigger] = render(EVERYTHING, "--set", values)["ScaledObject", "quorate-gpu"]["spec"]["triggers"]
    query = trigger["metadata"]["query"]
    [labels] = re.findall(r"quorate_work_left_seconds{(.*)}", query)
    assert trigger["metadata"]["threshold"] == "30"
    assert_query_result(tmp_path, query, labels, queue_series("resize", work_s=work_s), [expected])


def test_autoscaling_without_handlers_counts_all_tasks_in_the_celery_queues(tmp_path):
    [trigger] = render(EVERYTHING)["ScaledObject", "quorate-celery"]["spec"]["triggers"]
    query = trigger["metadata"]["query"]
    [labels] = re.findall(r"quorate_work_left_seconds{(.*)}", query)
    work_s = {"shop.pay@celery": 1, "shop.send@mail.eu": 2, "shop.send@mail-eu": 4, "shop.pay@celery2": 8, "celery": 16}
    series = {name: value for each in work_s for name, value in queue_series(each, work_s=work_s[each]).items()}
    assert_query_result(tmp_path, query, labels, series, [3])


def test_the_fallback_starts_workers_without_metrics_and_stops_none():
    scaled = render(EVERYTHING, "--set", "workers.gpu.autoscaling.fallback=2")["ScaledObject", "quorate-gpu"]
    assert scaled["spec"]["fallback"] == {"failureThreshold": 3, "replicas": 2, "behavior": "currentReplicasIfHigher"}
    assert [trigger["metricType"] for trigger in scaled["spec"]["triggers"]] == ["AverageValue"]
