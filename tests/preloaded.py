"""The module that the fork server of `commands.py` imports, and the main function of the processes that it forks."""

import gc
import os
import sys
import time
from importlib import import_module

from quorate.cluster.cli import main
from quorate.cluster.cli.commands import Commands

LATE_IMPORTS = (
    "quorate.cluster.node.node",
    "quorate.cluster.server.api_server",
    "quorate.cluster.web.app",
    "quorate.cluster.web.web_server",
    "quorate.executor.rpc",
    "tests.commands",
)


def _python_path():
    return [os.path.abspath(entry) for entry in os.environ.get("PYTHONPATH", "").split(os.pathsep) if entry]


# Without the first entry, which is the working directory, and without what a test had put into PYTHONPATH.
INSTALLED_PATH = [*sys.path[1 + len(set(_python_path())) :], os.path.dirname(os.path.dirname(__file__))]

for module in LATE_IMPORTS:
    import_module(module)
dict(Commands())
gc.freeze()


def run_command(argv, cwd, environment, outputs, timings):
    """Set up this process as `python -m` would, and run the command."""
    os.setsid()
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    for descriptor, (path, mode) in enumerate(zip((os.devnull, *outputs), ("rb", "ab", "ab"), strict=True)):
        with open(path, mode) as file:
            os.dup2(file.fileno(), descriptor)
    sys.argv, sys.path[:] = argv, [str(cwd), *_python_path(), *INSTALLED_PATH]
    main.run(timings)
