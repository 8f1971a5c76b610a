"""Sets up logging to stderr, as text or JSON, for long-running commands."""

from __future__ import annotations

import logging
from typing import Annotated

import typer

from quorate.executor.internal_api import LogForm, log_formatter

LogOption = Annotated[
    LogForm, typer.Option("--log", envvar="QUORATE_LOG", help="Log format: text, or json for one object per line.")
]


def log_to_stderr(form: LogForm) -> None:
    handler = logging.StreamHandler()
    handler.setFormatter(log_formatter(form))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
