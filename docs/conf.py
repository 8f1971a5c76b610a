"""Sphinx configuration for `make docs`. The source directory is the repository's root, and every warning is an error."""

import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[1]
sys.path.insert(0, str(ROOT))

project = "Quorate"
release = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
extensions = ["myst_parser", "docs.tooling.site"]

root_doc = "docs/index"
source_suffix = {".md": "markdown"}
include_patterns = ["*.md", "docs/**.md", "bench/README.md"]
exclude_patterns = [".*", "build", "dist", "quorate"]

# The sidebar: parent page -> caption -> child pages, relative to the parent. A page that is missing here fails the build.
navigation = {
    "docs/index": {
        "Getting started": ["Overview </README>", "install", "tutorial", "comparison", "glossary"],
        "Using Quorate": [
            "use/handlers",
            "use/runs",
            "use/typed-arguments",
            "use/batch-handlers",
            "use/models",
            "use/submitting",
            "use/search",
            "use/task-logs",
            "use/guarantees",
            "use/checks",
            "use/retries",
            "use/errors",
            "use/deduplication",
            "use/ordering",
            "use/dependencies",
            "use/job-recipes",
            "use/debouncing",
            "use/named-limits",
            "use/delays-and-schedules",
            "use/cancellation",
            "use/outbox",
            "use/kafka-topics",
            "use/testing",
            "use/celery",
            "use/django-tasks",
            "use/http-api",
            "use/languages",
            "use/tracing",
            "use/embedding",
        ],
        "Operating a cluster": [
            "operate/production-checklist",
            "operate/sizing",
            "operate/nodes",
            "operate/workers",
            "operate/deployment",
            "operate/kubernetes",
            "operate/membership",
            "operate/authentication",
            "operate/kafka",
            "operate/topics",
            "operate/upgrades",
            "operate/backups",
            "operate/deploying-handlers",
            "operate/queues",
            "operate/limits",
            "operate/dead-letter-queue",
            "operate/web-ui",
            "operate/monitoring",
            "operate/troubleshooting",
            "operate/chaos-testing",
            "/SECURITY",
        ],
        "Reference": [
            "reference/python-api",
            "reference/exceptions",
            "reference/cli",
            "reference/settings",
            "use/celery-imitation",
            "/CHANGELOG",
        ],
        "Developing Quorate": [
            "/CONTRIBUTING",
            "develop/architecture",
            "develop/life-of-a-task",
            "develop/dispatch",
            "develop/scheduling",
            "develop/consensus",
            "develop/extending",
            "decisions/README",
            "develop/failure-matrix",
            "develop/chaos",
            "develop/figures",
            "/bench/README",
        ],
    },
    "docs/reference/python-api": {"": ["api-*"]},
    "docs/decisions/README": {"": ["0*"]},
}

myst_heading_anchors = 6
smartquotes = False  # It would turn the two hyphens of a flag into a dash.
highlight_language = "none"
suppress_warnings = ["misc.highlighting_failure"]  # Examples may contain `...` or placeholders.

html_theme = "furo"
html_title = f"Quorate {release}"
html_show_copyright = False
html_use_index = False
html_search_scorer = str(ROOT / "docs" / "tooling" / "search_scorer.js")
