"""Compiles Java and C handlers against the executor's API, using the compilers on this machine.

The executor is the part of a node that runs tasks. It loads the compiled jar or library from the returned `Source`.
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path

from quorate.executor import Source, of_jars, of_libraries
from quorate.executor.running.languages import java, native

COMPILE_S = 90.0
STRICT_C = ("-std=c99", "-D_POSIX_C_SOURCE=200809L", "-Wall", "-Wextra", "-Wpedantic", "-Werror")


class CompilerMissing(Exception):
    """The compiler is not installed. The message says what to install."""


def compiled_java(source: Path) -> Source:
    """Compile a Java file and return its handler source. Raises `CompilerMissing`."""
    if shutil.which("javac") is None:
        raise CompilerMissing("no javac: install a JDK, 17 or later")
    folder = Path(tempfile.mkdtemp(prefix="quorate-java-"))
    classes, jar = folder / "classes", folder / f"{source.stem.lower()}.jar"
    _run("javac", "--release", "17", "-Xlint:all", "-Werror", "-cp", java.API_JAR, "-d", classes, source)
    _run("jar", "--create", "--file", jar, "-C", classes, ".")
    return of_jars([str(jar)])


def compiled_c(source: Path, *libraries: str) -> Source:
    """Compile a C file, linking `libraries` such as "-lz", and return its handler source. Raises `CompilerMissing`."""
    if shutil.which("cc") is None:
        raise CompilerMissing("no cc: install a C compiler")
    library = Path(tempfile.mkdtemp(prefix="quorate-c-")) / f"{source.stem}.so"
    include_directory = native.HEADER.parent
    _run("cc", *STRICT_C, "-O2", "-shared", "-fPIC", "-I", include_directory, "-o", library, source, *libraries)
    return of_libraries([str(library)])


def _run(*command: object) -> None:
    process = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=COMPILE_S, check=False)
    if process.returncode != 0:
        raise RuntimeError(f"{command[0]} failed:\n{process.stdout}{process.stderr}")
