"""Prints the directory that contains `quorate.jar` and `quorate.h`, for building Java and C handlers."""

from pathlib import Path

print(Path(__file__).parent)
