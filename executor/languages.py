"""`python -m quorate.executor.languages` prints the directory that contains `quorate.jar` and `quorate.h`."""

from pathlib import Path

from quorate.executor.running import languages

if __name__ == "__main__":
    print(Path(languages.__file__).parent)
