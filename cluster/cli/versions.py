"""Reports the versions of Quorate and its main dependencies."""

from __future__ import annotations

import platform
from importlib.metadata import PackageNotFoundError, version

PARTS = ("pysyncobj", "confluent-kafka", "grpcio", "protobuf")


def versions() -> str:
    parts = [f"{part} {_version(part)}" for part in PARTS]
    return f"quorate {_version('quorate')} (Python {platform.python_version()}, {', '.join(parts)})"


def _version(package: str) -> str:
    try:
        return version(package)
    except PackageNotFoundError:
        return "not installed"
