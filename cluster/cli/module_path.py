"""Sets the import path of the commands that run handlers."""

from __future__ import annotations

import os
import sys


def add_cwd_to_path() -> None:
    """Add the working directory to the import path, last so that it cannot shadow a library.

    Commands that run no handlers must not call this, because they may be started in a directory with untrusted files.
    """
    if not sys.flags.safe_path:  # python -P
        sys.path.append(os.getcwd())
