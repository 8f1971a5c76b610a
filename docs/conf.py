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
FOLDERS_WITH_READMES = ("examples", "cluster", "executor", "consensus")
include_patterns = ["*.md", "docs/**.md", "bench/README.md", "tests/contracts/runners/README.md"]
include_patterns += [f"{folder}/**README.md" for folder in FOLDERS_WITH_READMES]
exclude_patterns = [".*", "build", "dist", "quorate"]

# The sidebar: parent page -> caption -> child pages, relative to the parent. A page that is missing here fails the build.
navigation = {
    "docs/index": {
        "Getting started": ["Overview </README>", "install", "tutorial", "comparison", "untested", "glossary"],
        "Using Quorate": [
            "use/handlers",
            "use/typed-arguments",
            "use/batch-handlers",
            "use/submitting",
            "use/search",
            "use/task-logs",
            "use/guarantees",
            "use/checks",
            "use/retries",
            "use/ordering-and-deduplication",
            "use/dependencies",
            "use/delays-and-schedules",
            "use/cancellation",
            "use/outbox",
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
            "operate/kubernetes",
            "operate/membership",
            "operate/authentication",
            "operate/kafka",
            "operate/upgrades",
            "operate/backups",
            "operate/deploying-handlers",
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
            "reference/metrics",
            "reference/wait-reasons",
            "reference/http-errors",
            "/CHANGELOG",
        ],
        "Examples and components": [f"/{folder}/**README" for folder in FOLDERS_WITH_READMES],
        "For contributors": ["develop/index"],
    },
    "docs/develop/index": {
        "": [
            "/CONTRIBUTING",
            "architecture",
            "terms",
            "extending",
            "life-of-a-task",
            "dispatch",
            "scheduling",
            "consensus",
            "/docs/decisions/README",
            "failure-matrix",
            "/tests/contracts/runners/README",
            "chaos",
            "figures",
            "/bench/README",
        ]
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
