"""What a node tells a metrics system, and whether dashboard, alert rules and docs speak of what there is."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.unit.cluster.web.sample_metrics import lanes, scraped

PROJECT = Path(__file__).parents[4]
MONITORING = PROJECT / "examples" / "monitoring"
MANUAL = PROJECT / "docs" / "operate" / "monitoring.md"
OTHERS = ("quorate_log", "quorate_token")


def test_a_scrape_is_open_metrics_with_users_names_as_text() -> None:
    found = scraped(lanes(left=6))
    (failed,) = found["quorate_tasks_failed_total"]
    assert (failed.labels, failed.value) == ({"handler": 'ma"il\n'}, 1)
    assert {one.labels["le"]: one.value for one in found["quorate_run_duration_seconds_bucket"]}["0.025"] == 3
    assert found["quorate_start_latency_seconds_count"][0].value == 4
    assert found["quorate_members_connected"][0].value == 2
    assert [one.value for one in found["quorate_lane_oldest_waiting_seconds"]] == [pytest.approx(60, abs=5)] * 4
    assert found["quorate_workers_memory_bytes"][0].value == 2000


def test_the_work_left_is_zero_only_when_no_task_is_left_and_never_guessed() -> None:
    assert scraped(lanes(left=6))["quorate_work_left_seconds"][0].value == 18
    assert scraped(lanes(left=0))["quorate_work_left_seconds"][0].value == 0
    assert "quorate_work_left_seconds" not in scraped(lanes(left=0, seen_s_ago=31)), "an autoscaler would believe it"


def named_in(path: Path) -> Iterator[str]:
    for name in re.findall(r"\bquorate_[a-z_]+\b", path.read_text()):
        if name not in OTHERS:
            yield name


@pytest.mark.parametrize("file", ["grafana.json", "alerts.yml", "alerts_test.yml"])
def test_dashboard_and_rules_ask_for_metrics_that_there_are(file: str) -> None:
    assert set(named_in(MONITORING / file)) <= scraped(lanes(left=1)).keys()


def test_every_query_of_the_dashboard_selects_one_cluster() -> None:
    dashboard = json.loads((MONITORING / "grafana.json").read_text())
    assert {"job", "namespace"} <= {variable["name"] for variable in dashboard["templating"]["list"]}
    queries = " ".join(target["expr"] for panel in dashboard["panels"] for target in panel["targets"])
    selectors = set(re.findall(r"\b(?:quorate|process)_\w+(\{.*?\})?", queries))
    assert selectors == {'{job="$job", namespace=~"$namespace"}'}


def test_the_dashboard_shows_the_queue_of_each_handler() -> None:
    queue_metrics = ("waiting_tasks", "running_tasks", "oldest_waiting_seconds", "blocked")
    assert {f"quorate_queue_{name}" for name in queue_metrics} <= set(named_in(MONITORING / "grafana.json"))


def promtool(*words: str) -> None:
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not here: it comes with Prometheus")
    ended = subprocess.run(["promtool", *words], cwd=MONITORING, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr


def test_the_alert_rules_do_as_their_own_tests_say() -> None:
    promtool("test", "rules", "alerts_test.yml")


def test_every_alert_has_a_case_in_which_it_fires() -> None:
    rules, cases = (yaml.safe_load((MONITORING / file).read_text()) for file in ("alerts.yml", "alerts_test.yml"))
    firing = {one["alertname"] for case in cases["tests"] for one in case["alert_rule_test"] if one["exp_alerts"]}
    assert firing == {rule["alert"] for group in rules["groups"] for rule in group["rules"]}


def queue_series(handler: str, *, work_s: float) -> dict[str, float]:
    """Return the start of each series, and its value, for a queue with two waiting tasks and a running one."""
    values = {"work_left_seconds": work_s, "waiting_tasks": 2, "running_tasks": 1}
    by_handler = {f'quorate_queue_{name}{{handler="{handler}",': value for name, value in values.items()}
    return {"quorate_work_left_seconds{": 90, **by_handler}


def assert_query_result(folder: Path, query: str, labels: str, series: dict[str, float], expected: list[float]) -> None:
    """Evaluate a query over the series of two nodes, which have the further `labels`."""
    inputs = [
        {"series": f'{start}{labels},instance="{node}"}}', "values": str(value)}
        for start, value in series.items()
        for node in ("n1", "n2")
    ]
    check = {"expr": query, "eval_time": "0s", "exp_samples": [{"labels": "{}", "value": one} for one in expected]}
    case = {"interval": "1m", "input_series": inputs, "promql_expr_test": [check]}
    (folder / "test.yml").write_text(yaml.safe_dump({"tests": [case]}))
    promtool("test", "rules", str(folder / "test.yml"))


@pytest.mark.parametrize(
    ("series", "expected"),
    [
        (queue_series("resize", work_s=30), [30]),
        (queue_series("resize", work_s=7200), [3 * 60]),
        (queue_series("local", work_s=90), [0]),
        ({"quorate_work_left_seconds{": 0.001}, [0]),
        ({}, []),
    ],
    ids=["due tasks", "three long tasks", "tasks of another handler", "a delayed task", "Kafka is unreachable"],
)
def test_the_autoscaling_query_counts_only_what_the_workers_can_run(
    tmp_path: Path, series: dict[str, float], expected: list[float]
) -> None:
    [example] = re.findall(r"```yaml\n(triggers:.*?)```", MANUAL.read_text(), re.DOTALL)
    query = yaml.safe_load(example)["triggers"][0]["metadata"]["query"]
    assert_query_result(tmp_path, query, 'job="quorate"', series, expected)


def test_the_scrape_example_is_valid_and_uses_tls_like_the_recipes(tmp_path: Path) -> None:
    [example] = re.findall(r"```yaml\n(scrape_configs:.*?)```", MANUAL.read_text(), re.DOTALL)
    assert [job["scheme"] for job in yaml.safe_load(example)["scrape_configs"]] == ["https"]
    (tmp_path / "prometheus.yml").write_text(example)
    promtool("check", "config", "--syntax-only", str(tmp_path / "prometheus.yml"))
