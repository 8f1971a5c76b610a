"""A TLS client verifies a node's certificate under every name that `quorate certs node --san` was given."""

from __future__ import annotations

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from quorate.cluster.cli.main import app
from quorate.consensus import TlsFiles, certificate_end, make_authority

NODE = "quorate-0.quorate:7000"
NAMES = ("quorate", "*.quorate.shop.svc", "10.1.2.3", "fd00::7")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    make_authority(tmp_path)
    assert certify(tmp_path, *(word for name in NAMES for word in ("--san", name))).exit_code == 0
    return tmp_path


def certify(folder: Path, *words: str) -> Result:
    return CliRunner().invoke(app, ["certs", "node", NODE, "--dir", str(folder), *words])


def verifies(folder: Path, host: str) -> bool:
    files, server = TlsFiles.of_node(folder, NODE), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(files.certificate, files.key)
    ours, theirs = socket.socketpair()
    with ThreadPoolExecutor(1) as pool, ours, server.wrap_socket(theirs, True, do_handshake_on_connect=False) as end:
        answered = pool.submit(end.do_handshake)
        try:
            with ssl.create_default_context(cafile=files.ca).wrap_socket(ours, server_hostname=host):
                answered.exception(30)
        except ssl.SSLCertVerificationError:
            answered.exception(30)
            return False
    return True


def test_every_name_is_verified_and_no_other(folder: Path) -> None:
    good = ["quorate-0.quorate", "quorate", "quorate-0.quorate.shop.svc", "10.1.2.3", "fd00::7"]
    assert [host for host in (*good, "quorate-1.quorate", "10.1.2.4") if verifies(folder, host)] == good
    assert certificate_end(TlsFiles.of_node(folder, NODE), NODE), "peers accept it too"


def test_a_renewal_keeps_the_names_unless_it_gives_new_ones(folder: Path) -> None:
    assert certify(folder, "--overwrite").exit_code == 0
    assert verifies(folder, "quorate")
    assert certify(folder, "--overwrite", "--san", "tasks.example").exit_code == 0
    assert (verifies(folder, "quorate"), verifies(folder, "tasks.example")) == (False, True)


@pytest.mark.parametrize("name", ["quorate:7001", "a,b", "", "büro", "https://quorate", "*"])
def test_an_invalid_name_is_refused_and_the_old_certificate_stays(folder: Path, name: str) -> None:
    ended = certify(folder, "--overwrite", "--san", name)
    assert (ended.exit_code, f"{name!r} is not a host name" in ended.output) == (2, True)
    assert verifies(folder, "quorate")
