"""Reports the versions of Quorate and its main dependencies."""

from __future__ import annotations

import platform
from importlib.metadata import PackageNotFoundError, version

DEPENDENCIES = ("pysyncobj", "confluent-kafka", "grpcio", "protobuf")


def versions() -> str:
    parts = [f"{package} {_version(package)}" for package in DEPENDENCIES]
    return f"quorate {_version('quorate')} (Python {platform.python_version()}, {', '.join(parts)})"


def _version(package: str) -> str:
    try:
        return version(package)
    except PackageNotFoundError:
        return "not installed"
