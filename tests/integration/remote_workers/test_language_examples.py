"""The examples in Java and C are built as their README files say, and run."""

from __future__ import annotations

import importlib.util
import shutil
import subprocess
import zipfile
import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.harness.compilers import CompilerMissing, compiled_c
from quorate.executor import Status, of_jars
from quorate.executor.running.languages.java import API_JAR
from tests.contracts.runners.harness import RunnerHarness

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]

ROOT = Path(__file__).parents[3]
BUILD_S = 200.0  # the first time Maven fetches its plugins and Lucene
REACTOR = """<project><modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>all</artifactId><version>1</version>
<packaging>pom</packaging><modules><module>api</module><module>rank</module></modules></project>"""

OLD_LIBRARY = """#include "quorate.h"
#undef QUORATE_ABI
#define QUORATE_ABI 1
QUORATE_HANDLERS { {.name = "greet"}, {0} };
int quorate_run(const char *name, const uint8_t *in, size_t in_size, uint8_t **out, size_t *out_size, quorate_context *context) {
    (void)name, (void)in, (void)in_size, (void)context;
    return quorate_give(out, out_size, QUORATE_TEXT, "hello", 5);
}
void quorate_free(uint8_t *out) { free(out); }
"""


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the API and the example in one Maven run, offline if possible."""
    if shutil.which("mvn") is None:
        pytest.skip("no Maven, so the Java example cannot be built")
    folder = tmp_path_factory.mktemp("maven")
    ignored = shutil.ignore_patterns("target")
    shutil.copytree(ROOT / "java", folder / "api", ignore=ignored)
    shutil.copytree(ROOT / "examples" / "java", folder / "rank", ignore=ignored)
    (folder / "pom.xml").write_text(REACTOR)
    for network in (["--offline"], []):
        command = ["mvn", "--quiet", "--batch-mode", *network, "package"]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=BUILD_S, check=False)
        if done.returncode == 0:
            return folder
    raise AssertionError(done.stdout[-3000:])


def test_the_shipped_jar_matches_a_fresh_maven_build(built: Path) -> None:
    with zipfile.ZipFile(API_JAR) as shipped, zipfile.ZipFile(built / "api/target/quorate.jar") as made:
        assert shipped.namelist() == made.namelist()
        spec = "META-INF/MANIFEST.MF"
        if shipped.read(spec) == made.read(spec):  # the same compiler: then the same bytes
            assert [name for name in made.namelist() if shipped.read(name) != made.read(name)] == []


def test_a_java_handler_uses_lucene_from_beside_its_jar(built: Path) -> None:
    if importlib.util.find_spec("jpype") is None:
        pytest.skip("no JPype1: pip install '.[java]'")
    harness = RunnerHarness(of_jars([str(built / "rank/target/rank.jar")]))
    try:
        texts = ["a cat", "my parcel is late", "parcels that are late, late, late", "late in the evening"]
        ranked = harness.value("rank", "late parcels", texts)
        assert ranked[0] == 2
        assert set(ranked) == {1, 2, 3}
        assert harness.value("rank", words="dog", texts=texts) == []
    finally:
        harness.executor.stop(0.0)


@pytest.fixture(scope="module")
def packing() -> Iterator[RunnerHarness]:
    try:
        source = compiled_c(ROOT / "examples" / "c" / "pack.c", "-lz")
    except CompilerMissing as missing:
        pytest.skip(str(missing))
    harness = RunnerHarness(source)
    yield harness
    harness.executor.stop(0.0)


def test_a_library_built_for_abi_1_still_runs(tmp_path: Path) -> None:
    """Version 1 of the header had a shorter context, without the trace."""
    (tmp_path / "old.c").write_text(OLD_LIBRARY)
    try:
        harness = RunnerHarness(compiled_c(tmp_path / "old.c"))
    except CompilerMissing as missing:
        pytest.skip(str(missing))
    try:
        assert harness.value("greet") == "hello"
    finally:
        harness.executor.stop(0.0)


def test_a_c_handler_uses_zlib(packing: RunnerHarness) -> None:
    data = b"what repeats, repeats, repeats " * 1_000
    for packed in (packing.value("pack", data), packing.value("pack", data=data, level=9)):
        assert zlib.decompress(packed) == data
        assert len(packed) < len(data) / 50
    outcome = packing.run("pack", None)
    assert outcome.status is Status.FAILED
    assert outcome.error == "Error: data is no text and no bytes"
