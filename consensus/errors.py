"""The exceptions of the key service. A refused call had no effect; a call with an unknown outcome may have had one."""

from __future__ import annotations

from quorate import errors


class ConsensusError(errors.QuorateBaseError):
    """Base class of the errors that `KeyService` and the rest of `quorate.consensus` raise.

    `KeyService.wait_ready` raises this class itself when a fault, such as a disk error, has stopped the service. Fix
    the cause that the message names and start a new service.
    """


class Refused(ConsensusError, errors.Refused):
    """The call had no effect and never will have. `except quorate.Refused` also catches it.

    Either the ledger rejected the call (for example, for a key that was never reserved), or the service is not running,
    or too many calls are queued. Correct the call, or retry later if the message says so.
    """


class InvalidArgument(Refused, TypeError, ValueError):
    """An argument of a `KeyService` call has the wrong type or is out of range. Correct the call.

    It is raised before anything is sent. Methods whose names end in `_future` raise it directly instead of through the
    future. It is also a `TypeError` and a `ValueError`.
    """


class NoQuorum(Refused):
    """No quorum was reachable before the deadline, and the call had no effect.

    It is safe to retry. If the error persists, start the members that are down or repair the network between them.
    """


class OutcomeUnknown(ConsensusError):
    """The call was proposed but not answered before the deadline. It may have taken effect, or may still do so.

    Pass `call_id` to `KeyService.repeat` to get the answer; the call takes effect once, however often it is repeated.
    Without a `call_id`, call `KeyService.barrier` and read the state.

    Attributes:
        call_id: The ID for `KeyService.repeat`, or `None` if the call cannot be repeated.
    """

    def __init__(self, message: str, call_id: str | None = None) -> None:
        super().__init__(message)
        self.call_id = call_id


class PortInUse(ConsensusError):
    """The node cannot listen on its peer address, usually because another process does.

    Stop that process or choose another address.
    """


class DataDirectoryError(ConsensusError):
    """The data directory is in use, belongs to another node or cluster, is damaged, or has an unsupported format.

    The message names the file and the remedy.
    """


class CertificateError(ConsensusError):
    """A certificate or private key is missing, unreadable, expired, or was issued for another node.

    The message names the file and the remedy. `quorate certs` creates new certificates.
    """
