"""The handlers of the contract in Java and C, compiled once for a run of the tests."""

from __future__ import annotations

import functools
import importlib.util
from pathlib import Path

import pytest

from bench.harness.compilers import CompilerMissing, compiled_c, compiled_java
from quorate.executor import Source

HERE = Path(__file__).parent


@functools.cache
def java_source() -> Source:
    if importlib.util.find_spec("jpype") is None:
        pytest.skip("no JPype1, so no handlers in Java: pip install '.[java]'")
    try:
        return compiled_java(HERE / "Contract.java")
    except CompilerMissing as missing:
        pytest.skip(str(missing))


@functools.cache
def c_source() -> Source:
    try:
        return compiled_c(HERE / "contract.c")
    except CompilerMissing as missing:
        pytest.skip(str(missing))
