"""Authentication and authorization of API calls, with the roles in `values/configuration/api_roles.py`."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import grpc

from quorate.cluster.rpc.operator_calls import needed_role
from quorate.cluster.server.renewed_context import ReloadingTlsContext
from quorate.cluster.values.configuration.api_roles import Caller, Role, caller_of, read_callers
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import TlsFiles
from quorate.executor import ExecutorError
from quorate.executor.internal_api import ReloadedFile, RenewedCredentials

SCHEME = "Bearer "
METHOD_PREFIX = "/quorate.v1.Quorate/"

Refusal = tuple[grpc.StatusCode, str]

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _FileCallers(Collection[Caller]):
    """The callers that the token file has at each moment, followed by the `added` ones."""

    file: ReloadedFile[tuple[Caller, ...]]
    added: tuple[Caller, ...] = ()

    def __iter__(self) -> Iterator[Caller]:
        return iter(self.file.current() + self.added)

    def __len__(self) -> int:
        return len(self.file.current()) + len(self.added)

    def __contains__(self, caller: object) -> bool:
        return caller in self.file.current() + self.added

    def __bool__(self) -> bool:
        return True  # a file without tokens is invalid, so a reload never opens the API


@dataclass(frozen=True, slots=True, kw_only=True)
class Guard:
    """The TLS and token settings of a node's API.

    `credentials` is for gRPC and `context` for the submit port, a separate TCP port for faster submits. Both are None
    without TLS. `callers` has the name, role and token of each entry in the token file, and follows the file's
    changes. If it is empty, every client that can connect has full access, and with TLS, connecting takes a certificate.
    """

    credentials: grpc.ServerCredentials | None = None
    context: ReloadingTlsContext | None = None
    callers: Collection[Caller] = ()

    @classmethod
    def of(cls, settings: NodeSettings) -> Guard:
        """Load the files that the settings name. Raises `SettingsError` if one cannot be used."""
        callers: Collection[Caller] = ()
        if settings.api_tokens is not None:
            parse = partial(read_callers, where=str(settings.api_tokens))
            callers = _FileCallers(ReloadedFile(settings.api_tokens, parse, SettingsError))
        credentials, context = _credentials(settings, with_tokens=bool(callers))
        return cls(credentials=credentials, context=context, callers=callers)

    def admitting(self, caller: Caller) -> Guard:
        """Return a guard that also admits a caller that is not in the token file."""
        if isinstance(self.callers, _FileCallers):
            return replace(self, callers=replace(self.callers, added=(*self.callers.added, caller)))
        return replace(self, callers=(*self.callers, caller))

    @property
    def interceptors(self) -> list[grpc.ServerInterceptor[Any, Any]]:
        return [_TokenCheck(self)] if self.callers else []

    def worker_refusal(self, metadata: Any) -> Refusal | None:
        """Like `refusal`, for the connection of a worker with this gRPC metadata."""
        return self.refusal("Work", _token_in(metadata))

    def broadcast_refusal(self, metadata: Any) -> Refusal | None:
        """Like `refusal`, for a call that publishes or receives broadcasts."""
        return self.refusal("Broadcast", _token_in(metadata))

    def refusal(self, call: str, token: str) -> Refusal | None:
        """Return the status code and message that refuse the call, or None if `token` ("" for none) permits it."""
        if not self.callers:
            return None
        needed, caller = needed_role(call), caller_of(token, self.callers)
        if caller is None:
            return grpc.StatusCode.UNAUTHENTICATED, _unauthenticated_message(token)
        if caller.role < needed:
            message = (
                f"permission denied: {caller.name} has the role {caller.role.name.lower()}, but {call} requires "
                f"{needed.name.lower()}"
            )
            return grpc.StatusCode.PERMISSION_DENIED, message
        if needed is Role.OPERATE:
            _log.info("operator_called call=%s who=%s", call, caller.name)
        return None


class _TokenCheck(grpc.ServerInterceptor):  # type: ignore[type-arg]  # generic only in the type stubs
    """Aborts the calls that the guard refuses. Other services, such as the health check, need no token."""

    def __init__(self, guard: Guard) -> None:
        self._guard = guard

    def intercept_service(self, continuation: Callable[[Any], Any], handler_call_details: Any) -> Any:
        method = str(handler_call_details.method)
        if not method.startswith(METHOD_PREFIX):
            return continuation(handler_call_details)
        token = _token_in(handler_call_details.invocation_metadata)
        refusal = self._guard.refusal(method.removeprefix(METHOD_PREFIX), token)
        return continuation(handler_call_details) if refusal is None else _refusing_handler(*refusal)


def _token_in(metadata: Any) -> str:
    return str(dict(metadata).get("authorization", "")).removeprefix(SCHEME)


def _unauthenticated_message(token: str) -> str:
    if not token:
        return "this node requires a token: set QUORATE_TOKEN, or pass Client(token=...)"
    return "this node does not know the token: check QUORATE_TOKEN or Client(token=...)"


def _refusing_handler(code: grpc.StatusCode, message: str) -> Any:
    def refuse(_request: Any, context: grpc.ServicerContext) -> None:
        context.abort(code, message)

    return grpc.unary_unary_rpc_method_handler(refuse)


def _credentials(
    settings: NodeSettings, *, with_tokens: bool
) -> tuple[grpc.ServerCredentials, ReloadingTlsContext] | tuple[None, None]:
    """Load the TLS files, and return the credentials for gRPC and the TLS context for the submit port.

    Without tokens, clients must present a certificate from the cluster's authority.
    """
    if settings.api_tls_dir is None:
        return None, None
    files = TlsFiles.of_node(settings.api_tls_dir, settings.listen)
    needs_client_certificate = not with_tokens
    try:
        credentials = RenewedCredentials(
            files.ca, files.certificate, files.key, requires_certificate=needs_client_certificate
        ).credentials()
        return credentials, ReloadingTlsContext(files, needs_client_certificate=needs_client_certificate)
    except ExecutorError as error:
        raise SettingsError(f"--tls-dir: {error}; create the files with `quorate certs`") from None
