"""The version that this process runs. It is read once, because an upgrade installs the next one before the restart."""

from importlib import metadata

VERSION = metadata.version("quorate")
