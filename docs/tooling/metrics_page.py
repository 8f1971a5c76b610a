"""Generate the reference of Prometheus metrics from the help texts in a scrape of a sample node."""

from __future__ import annotations

from prometheus_client.metrics_core import Metric

from docs.tooling import markdown
from docs.tooling.public_api import docstring_of
from quorate.cluster.web.metrics import CLUSTER
from tests.unit.cluster.web.sample_metrics import families, lanes

SECTIONS = ("Handler metrics", "Lane metrics", "Worker metrics", "Cluster metrics", "Node metrics")
_SUFFIXES = {"counter": "_total", "info": "_info"}


def metrics_page() -> str:
    """Return the text of the page."""
    metrics = sorted((one for one in families(lanes(left=1)) if one.name.startswith("quorate_")), key=_name)
    blocks = [
        markdown.paragraph(
            "A node started with `--probes HOST:PORT` serves these metrics at `/metrics`. "
            "[Monitoring](../operate/monitoring.md) covers scraping, alerts and autoscaling."
        ),
        markdown.list_in(docstring_of("quorate.cluster.web.metrics.NodeMetrics")),
    ]
    for section in SECTIONS:
        blocks += [f"## {section}", markdown.bullets(_entry(one) for one in metrics if _section(one) == section)]
    return markdown.page("Metrics reference", blocks)


def _name(metric: Metric) -> str:
    return metric.name + _SUFFIXES.get(metric.type, "")


def _labels(metric: Metric) -> list[str]:
    return [label for label in metric.samples[0].labels if label != "le"]


def _section(metric: Metric) -> str:
    for label in {"handler", "lane", "worker"}.intersection(_labels(metric)):
        return f"{label.capitalize()} metrics"
    return "Cluster metrics" if CLUSTER in metric.documentation else "Node metrics"


def _entry(metric: Metric) -> str:
    facts = [metric.type]
    if CLUSTER in metric.documentation:
        facts.append("cluster-wide")
    if labels := _labels(metric):
        facts.append("by " + ", ".join(f"`{label}`" for label in labels))
    return f"`{_name(metric)}` ({', '.join(facts)}): {markdown.inline(metric.documentation.removesuffix(CLUSTER))}"
