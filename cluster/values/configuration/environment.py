"""Detects environment variables that look like misspelled settings."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import fields
from difflib import get_close_matches

from quorate.cluster.values.settings import NodeSettings

PREFIX = "QUORATE_"
KAFKA = "QUORATE_KAFKA_"  # followed by any Kafka client property
HTTP = "QUORATE_HTTP_AUTHORIZATION_"  # followed by the name of a service
OTHER_VARIABLES = ("API", "CA", "CACHE", "CERTIFICATE", "NAME", "NODE", "SLOTS", "TOKEN")
WORKER_VARIABLES = ("WORKERS_CA", "WORKERS_CERTIFICATE", "WORKERS_KEY", "WORKERS_TOKEN")
# Kubernetes sets NAME_SERVICE_HOST for each Service, and these variables with it.
SERVICE_LINK = re.compile(r"(.+?)_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT(_\d+_(TCP|UDP|SCTP)(_[A-Z]+)?)?)")


def misspelling_warnings(names: Iterable[str]) -> list[str]:
    """Return a warning for each name that is close to a known variable but is not one, or that was removed."""
    settings = [one.metadata.get("env", f"{PREFIX}{one.name.upper()}") for one in fields(NodeSettings)]
    known = {*settings, *(f"{PREFIX}{name}" for name in (*OTHER_VARIABLES, *WORKER_VARIABLES))}
    warnings, present = [], set(names)
    if "QUORATE_CELERY_ALIAS" in present:
        warnings.append("QUORATE_CELERY_ALIAS has no effect: follow the changelog's steps to the real Celery library")
    for name in sorted(present):
        if not name.startswith(PREFIX) or name in known or name.startswith((KAFKA, HTTP)):
            continue
        if (link := SERVICE_LINK.fullmatch(name)) and f"{link[1]}_SERVICE_HOST" in present:
            continue
        if near := get_close_matches(name, known, n=1, cutoff=0.85):
            warnings.append(f"{name} has no effect: did you mean {near[0]}?")
    return warnings
