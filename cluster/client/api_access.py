"""A client's API credentials: its token, its certificate and the certificate authority that it trusts (shell)."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from quorate.cluster.values.errors import SettingsError

if TYPE_CHECKING:
    from quorate.executor.remote_workers.access import Access


def api_access(token: str, ca: str | Path, certificate: str | Path) -> Access | None:
    """Return the credentials from the arguments or the environment, if any. Raises `SettingsError`."""
    token = token or os.environ.get("QUORATE_TOKEN", "").strip()
    ca = ca or os.environ.get("QUORATE_CA", "")
    certificate = certificate or os.environ.get("QUORATE_CERTIFICATE", "")
    if not (token or ca or certificate):
        return None
    from quorate.executor.errors import ExecutorError  # imported late: most clients have no credentials
    from quorate.executor.remote_workers.access import Access

    access = Access(
        ca=Path(ca) if ca else None,
        certificate=Path(certificate) if certificate else None,
        key=Path(certificate).with_suffix(".key") if certificate else None,
        token=token or None,
    )
    try:
        access.client()
    except ExecutorError as error:
        raise SettingsError(f"cannot use the API credentials: {error}") from None
    return access
