"""Handlers of other languages declare what `@handler` does; and the Java API that ships is the one whose source is here."""

from __future__ import annotations

import re
import zipfile
from pathlib import Path

import pytest

from quorate.executor import CheckTerms, Guarantee, Handler, HandlerError, Lane, Retry
from quorate.executor.running.languages import java, native
from quorate.executor.running.languages.declared_options import read_options
from quorate.executor.running.languages.find_java import find_java, jvm_library

SOURCES = Path(__file__).parents[4] / "java" / "src" / "main" / "java"


def test_without_options_a_handler_is_like_one_in_python_that_says_nothing() -> None:
    assert read_options({"name": "rank"}) == Handler(name="rank")


def test_every_option_is_read() -> None:
    declared = read_options(
        {
            "name": "pay",
            "lane": "io-short",
            "guarantee": "exactly-once",
            "timeout_s": 5,
            "version": "7",
            "isolate": True,
            "max_running": 3,
            "max_attempts": 4,
            "has_check": True,
            "settle_s": 2.5,
            "check_timeout_s": 9.0,
            "check_when": "always",
        }
    )
    assert (declared.lane, declared.guarantee) == (Lane.IO_SHORT, Guarantee.EXACTLY_ONCE)
    assert (declared.timeout_s, declared.version, declared.isolate) == (5.0, "7", True)
    assert (declared.max_running, declared.retry) == (3, Retry(max_attempts=4))
    assert declared.check is not None
    assert (declared.check.settle_s, declared.check.timeout_s, declared.check.when) == (2.5, 9.0, "always")


def test_a_fencing_check_has_nothing_to_wait_for() -> None:
    options = {"name": "pay", "guarantee": "exactly-once", "has_check": True, "settle_s": 60.0}
    assert read_options(options | {"is_fencing": True}).check == CheckTerms(is_fencing=True)


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({}, "must have 1 to 200 characters"),
        ({"name": "pay", "lane": "fast"}, "unknown lane 'fast'"),
        ({"name": "pay", "guarantee": "exactly-once"}, "check"),
        ({"name": "pay", "timeout_s": "soon"}, "timeout_s is 'soon'; expected a number of seconds"),
        ({"name": "pay", "timeout_s": True}, "expected a number of seconds"),
        ({"name": "pay", "max_running": 2.5}, "max_running is 2.5; expected an integer"),
        ({"name": "pay", "version": 7}, "version is 7; expected a string"),
    ],
)
def test_what_makes_no_sense_is_refused_in_words(options: dict[str, object], why: str) -> None:
    with pytest.raises(HandlerError, match=re.escape(why)):
        read_options(options)


def test_the_jar_that_ships_was_made_of_the_sources_that_are_here() -> None:
    here = {str(path.relative_to(SOURCES)): path.read_bytes() for path in SOURCES.rglob("*.java")}
    with zipfile.ZipFile(java.API_JAR) as jar:
        names = [name for name in jar.namelist() if name.endswith(".java")]
        shipped = {name: jar.read(name) for name in names}
        classes = {name for name in jar.namelist() if name.endswith(".class")}
    assert here == shipped, "run `make java`"
    assert {name.replace(".java", ".class") for name in here} <= classes


def test_the_header_and_its_reader_agree_on_the_version() -> None:
    assert f"#define QUORATE_ABI {native.ABI}\n" in native.HEADER.read_text(encoding="utf-8")


def test_a_java_is_found_by_its_home_and_has_a_machine_to_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, version in (("old", "11.0.2"), ("new", "21.0.1")):
        (tmp_path / name / "bin").mkdir(parents=True)
        (tmp_path / name / "release").write_text(f'IMPLEMENTOR="x"\nJAVA_VERSION="{version}"\n')
        (tmp_path / name / "bin" / "java").touch(mode=0o755)
    library = tmp_path / "new" / "lib" / "server" / "libjvm.so"
    library.parent.mkdir(parents=True)
    library.touch()
    monkeypatch.setenv("PATH", str(tmp_path / "old" / "bin"))
    monkeypatch.setenv("JAVA_HOME", str(tmp_path / "new"))
    assert jvm_library(find_java()) == library
