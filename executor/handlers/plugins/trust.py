"""Verifies the ownership, permissions and signature of a plugin before it is loaded.

A plugin runs with the node's privileges, so other users must not be able to change it. The plugin directory and every
file of the plugin must belong to the node's user or to root, and must not be world-writable. Symbolic links are refused
because they could point elsewhere.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from pathlib import Path

from quorate.executor.errors import PluginRefused

SIGNATURE = ".sig"


def check_owner(plugin: Path, directory: Path) -> None:
    """Raise `PluginRefused` if another user could have changed the plugin or its directory."""
    for path in (directory, *_walk(plugin)):
        info = path.lstat()
        if stat.S_ISLNK(info.st_mode):
            raise PluginRefused(f"{path} is a symbolic link; replace it with the file itself")
        if info.st_uid not in (0, os.geteuid()):
            raise PluginRefused(
                f"{path} belongs to user {info.st_uid}, but the node runs as user {os.geteuid()}; chown it to the "
                "node's user or root"
            )
        if info.st_mode & stat.S_IWOTH:
            raise PluginRefused(f"{path} is world-writable; run chmod o-w {path}")


def _walk(path: Path) -> Iterator[Path]:
    yield path
    if path.is_dir() and not path.is_symlink():
        for child in sorted(path.iterdir()):
            yield from _walk(child)


def signed_copy(plugin: Path, key: Path, folder: Path) -> Path:
    """Verify the plugin's signature and return a copy of the verified bytes in `folder`. Raises `PluginRefused`.

    The copy is needed because the original could be replaced after verification. `key` is an Ed25519 public key in PEM
    format. The 64-byte signature is read from `NAME.sig`, as written by `openssl pkeyutl -sign -rawin`.
    """
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
    from cryptography.hazmat.primitives.serialization import load_pem_public_key

    if plugin.is_dir():
        raise PluginRefused(
            f"{plugin} is a directory, but only files can be signed; package it as a zip file or a wheel"
        )
    signature = plugin.with_name(plugin.name + SIGNATURE)
    try:
        public = load_pem_public_key(key.read_bytes())
        signature_bytes, content = signature.read_bytes(), plugin.read_bytes()
    except (OSError, ValueError) as error:
        raise PluginRefused(f"the signature of {plugin} cannot be verified: {error}") from error
    if not isinstance(public, Ed25519PublicKey):
        raise PluginRefused(f"{key} is not an Ed25519 public key")
    try:
        public.verify(signature_bytes, content)
    except InvalidSignature:
        raise PluginRefused(
            f"{signature} is not a valid signature of {plugin.name} for the key {key}; sign the plugin again"
        ) from None
    copy = folder / plugin.name
    copy.write_bytes(content)
    return copy
