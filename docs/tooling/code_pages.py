"""Generate the references of two kinds of codes: the reasons why tasks wait, and the errors of the HTTP API."""

from __future__ import annotations

from docs.tooling import markdown
from docs.tooling.public_api import docstring_of
from quorate.cluster.values.log.reasons import Cause
from quorate.cluster.web.api.responses import ERRORS


def wait_reasons_page() -> str:
    """Return the page of the reasons of queues, and of the codes of `quorate explain`."""
    blocks = [
        "## Reasons why due tasks wait",
        markdown.paragraph(
            "These codes are the `reason` in `quorate queue counts --json`, in `client.queues()` and in the metric "
            "`quorate_queue_blocked`. `quorate explain KEY --json` and `client.explain(key).whys` report them for a "
            "single task, under the name in parentheses if there is one."
        ),
        markdown.bullets(map(_reason, sorted(Cause, key=lambda cause: cause.queue_code))),
        "## Other codes of `quorate explain`",
        markdown.list_in(docstring_of("quorate.cluster.node.task_status.reason_sentences._Explainer")),
    ]
    return markdown.page("Wait reasons", blocks)


def _reason(cause: Cause) -> str:
    of_task = f" (`{cause.task_code}`)" if cause.task_code != cause.queue_code else ""
    return f"`{cause.queue_code}`{of_task}: {markdown.inline(docstring_of(f'{Cause.__module__}.Cause.{cause.name}'))}"


def http_errors_page() -> str:
    """Return the page of the HTTP API's error codes."""
    intro = "An error response of the [HTTP API](../use/http-api.md) has one of these values in its field `code`."
    rows = [f"| {error.status} | `{code}` | {error.meaning} |" for code, error in ERRORS.items()]
    return markdown.page("HTTP errors", [intro, "\n".join(["| Status | Code | Meaning |", "|---|---|---|", *rows])])
