"""`quorate certs`: creates a certificate authority, and certificates for nodes and remote workers, for mutual TLS."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

import typer

from quorate.cluster.cli.outcome import EXIT_REFUSED, JsonOption, error_exit
from quorate.cluster.cli.terminal import print_either

DirectoryOption = Annotated[
    Path, typer.Option("--dir", help="Directory that holds the certificate authority and receives new certificates.")
]
OverwriteOption = Annotated[bool, typer.Option("--overwrite", help="Replace existing files.")]

certs = typer.Typer(no_args_is_help=True, help="Create TLS certificates for nodes and remote workers.")


@certs.command()
def ca(directory: DirectoryOption, overwrite: OverwriteOption = False, json_output: JsonOption = False) -> None:
    """Create the cluster's certificate authority (CA).

    Every node needs ca.crt. Keep ca.key private, and do not copy it to the nodes.
    """
    from quorate.consensus import make_authority  # imported late so that other commands start faster

    issued = _issue(lambda: make_authority(directory, overwrite=overwrite))
    next_step = f"do not copy {issued.key} to the nodes; next: quorate certs node HOST:PORT --dir {directory}"
    _print_certificate(issued, json_output, next_step)


@certs.command()
def node(
    address: Annotated[str, typer.Argument(metavar="HOST:PORT", help="The node's --listen address.")],
    directory: DirectoryOption,
    hosts: Annotated[
        list[str] | None,
        typer.Option(
            "--san",
            metavar="HOST",
            help="Additional DNS name or IP address by which clients reach the node. Repeat it for several. Default: "
            "those of the certificate that --overwrite replaces.",
        ),
    ] = None,
    overwrite: OverwriteOption = False,
    json_output: JsonOption = False,
) -> None:
    """Create a node's certificate, signed by the CA in --dir."""
    from quorate.consensus import make_node_certificate

    issued = _issue(lambda: make_node_certificate(directory, address, hosts=hosts or (), overwrite=overwrite))
    _print_certificate(issued, json_output, f"copy both files and {directory / 'ca.crt'} into the node's --tls-dir")


@certs.command()
def worker(
    name: Annotated[str, typer.Argument(metavar="NAME", help="A name that identifies the worker.")],
    directory: DirectoryOption,
    overwrite: OverwriteOption = False,
    json_output: JsonOption = False,
) -> None:
    """Create a remote worker's certificate, signed by the CA in --dir."""
    from quorate.consensus import make_worker_certificate

    issued = _issue(lambda: make_worker_certificate(directory, name, overwrite=overwrite))
    flags = f"--ca {directory / 'ca.crt'} --certificate {issued.certificate} --key {issued.key}"
    _print_certificate(issued, json_output, f"next: quorate worker ... {flags}")


def _print_certificate(issued: Any, json_output: bool, next_step: str) -> None:
    files = {"certificate": str(issued.certificate), "key": str(issued.key)}
    verb = "replaced" if issued.replaced else "created"
    lines = (
        f"{verb} {issued.certificate}, valid until {issued.expires:%Y-%m-%d}",
        f"{verb} {issued.key}, its private key",
    )
    described = files | {"expires": issued.expires.isoformat(), "replaced": issued.replaced}
    print_either(json_output, described, "\n".join((*lines, next_step)))


def _issue(make: Callable[[], Any]) -> Any:
    from quorate.consensus import CertificateError

    try:
        return make()
    except CertificateError as error:
        raise error_exit(str(error), EXIT_REFUSED) from None
