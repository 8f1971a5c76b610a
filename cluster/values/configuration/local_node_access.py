"""How a handler reaches the node that runs it: the values, and the environment variables that carry them.

These variables are separate from `QUORATE_API` and its credentials, so that a client with the address of another
cluster never uses them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields

PREFIX = "QUORATE_OWN_"


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalNodeAccess:
    """A node's API address, and the credentials for it as `Client` takes them. Those that are not needed are empty.

    `advertised` is the address under which other machines reach the API, and `server_name` the name in its certificate.
    """

    api: str
    advertised: str = ""
    ca: str = ""
    certificate: str = ""
    server_name: str = ""
    token: str = field(default="", repr=False)

    def variables(self) -> dict[str, str]:
        return {f"{PREFIX}{name.upper()}": value for name, value in asdict(self).items()}

    @classmethod
    def read(cls, environment: Mapping[str, str]) -> LocalNodeAccess | None:
        """Return the node that started this process, or None outside a node."""
        found = cls(**{one.name: environment.get(f"{PREFIX}{one.name.upper()}", "") for one in fields(cls)})
        return found if found.api else None
