"""Remote workers authenticate with a certificate or a token. Failures are explained, and never reveal a secret."""

from __future__ import annotations

import logging
import socket
import ssl
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from quorate.cluster.worker.node_list import NodeList
from quorate.consensus import TlsFiles, make_authority, make_node_certificate, make_worker_certificate
from quorate.executor import ExecutorError, Status
from quorate.executor.rpc import Access
from quorate.executor.rpc import workers_pb2 as pb
from tests.integration.remote_workers.raw_worker import RawWorker
from tests.integration.remote_workers.session_worker import session_worker
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until

pytestmark = pytest.mark.timeout(60)

NODE = "127.0.0.1:7400"
TOKEN = "0123456789abcdef0123456789abcdef"
WITHIN_S = 20.0


@pytest.fixture(scope="module")
def certs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create certificates as `quorate certs` does, and a second set from another authority in `foreign`."""
    folder = tmp_path_factory.mktemp("certs")
    for place in (folder, folder / "foreign"):
        make_authority(place)
        make_worker_certificate(place, "w1")
    make_node_certificate(folder, NODE)
    return folder


@pytest.fixture(scope="module")
def harness() -> Iterator[ExecutorHarness]:
    harness = ExecutorHarness(())
    yield harness
    harness.executor.stop(0.0)


@pytest.fixture(scope="module")
def ports(harness: ExecutorHarness, certs: Path) -> Mapping[str, int]:
    """Return the ports of three listeners of one executor, each with different access rules."""
    own = TlsFiles.of_node(certs, NODE)
    tls = {"ca": own.ca, "certificate": own.certificate, "key": own.key}
    return {
        "certificates": harness.executor.listen("127.0.0.1:0", Access(**tls)),
        "certificates and token": harness.executor.listen("127.0.0.1:0", Access(**tls, token=TOKEN)),
        "plain": harness.executor.listen("127.0.0.1:0"),
    }


def shown(certs: Path, whose: str, ca: Path | None = None) -> Access:
    files = TlsFiles.of_worker(certs / whose, "w1")
    return Access(ca=ca or certs / "ca.crt", certificate=files.certificate, key=files.key)


@pytest.mark.parametrize("door", ["certificates", "certificates and token"])
def test_a_worker_with_a_good_certificate_or_the_token_runs_tasks(
    harness: ExecutorHarness, certs: Path, ports: Mapping[str, int], door: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    access = shown(certs, "") if door == "certificates" else Access(ca=certs / "ca.crt", token=TOKEN)
    worker = RawWorker(ports[door], handlers=(pb.HandlerTerms(name=door),), access=access)
    until(lambda: door in harness.executor.handlers, "the worker did not come")
    seq = harness.offer(door)
    worker.end(worker.task().number)
    assert harness.outcome(seq).status is Status.DONE
    worker.hang_up()
    # Then neither side has logged the token
    assert TOKEN not in caplog.text + repr(access)


@pytest.mark.parametrize(
    ("door", "whose", "trusts", "why"),
    [
        ("certificates", None, "", "requires a client certificate; create one with `quorate certs worker`"),
        ("certificates", "foreign", "", "rejected the client certificate, which has expired or was issued by another"),
        ("certificates", "foreign", "foreign", "the node's certificate could not be verified: unable to get local"),
        ("certificates", None, None, "the node requires TLS; specify the cluster's ca.crt"),
        ("plain", "", "", "the node did not complete a TLS handshake"),
        ("certificates", "", "", None),
        ("plain", None, None, None),
    ],
)
def test_tls_problems_are_diagnosed(
    certs: Path, ports: Mapping[str, int], door: str, whose: str | None, trusts: str | None, why: str | None
) -> None:
    ca = None if trusts is None else certs / trusts / "ca.crt"
    access = Access(ca=ca) if whose is None else shown(certs, whose, ca)
    trouble = access.trouble_with(f"127.0.0.1:{ports[door]}")
    assert trouble is None if why is None else why in str(trouble)


def test_an_immediate_disconnect_is_not_blamed_on_certificates(certs: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as proxy, ThreadPoolExecutor(1) as pool:
        closed = pool.submit(lambda: proxy.accept()[0].close())
        assert shown(certs, "").trouble_with(f"127.0.0.1:{proxy.getsockname()[1]}") is None
        closed.result()


def test_a_worker_outlasts_a_node_that_stops_during_the_handshake(harness: ExecutorHarness, certs: Path) -> None:
    own = TlsFiles.of_node(certs, NODE)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(own.certificate, own.key)
    stopping = socket.create_server(("127.0.0.1", 0))
    node = f"127.0.0.1:{stopping.getsockname()[1]}"
    with session_worker(node, Access(ca=own.ca, token=TOKEN)) as worker:
        with stopping:
            stopping.accept()[0].close()
            # The second connection is the diagnosis, to which this looks like a rejected certificate.
            context.wrap_socket(stopping.accept()[0], server_side=True).close()
        harness.executor.listen(node, Access(ca=own.ca, certificate=own.certificate, key=own.key, token=TOKEN))
        # A bare executor serves no sessions, but its refusal shows that the worker has got through TLS.
        until(lambda: worker.failure or "does not accept" in worker.why_not_ready(), "the worker did not connect")
        assert worker.failure is None


def test_a_worker_of_another_authority_ends_with_the_reason(certs: Path, ports: Mapping[str, int]) -> None:
    access = shown(certs, "foreign", certs / "ca.crt")
    with (
        session_worker(f"127.0.0.1:{ports['certificates']}", access) as worker,
        pytest.raises(ExecutorError, match=r"cannot join node .*: the node rejected the client certificate"),
    ):
        worker.wait(WITHIN_S)


def test_files_that_cannot_be_used_are_named_before_anything_starts(certs: Path) -> None:
    good = shown(certs, "")
    for access, why in (
        (Access(ca=certs / "nothing.crt"), f"cannot load the CA certificate {certs / 'nothing.crt'}: No such file"),
        (Access(ca=good.ca, certificate=good.certificate), "must be specified together"),
        (Access(certificate=good.certificate, key=good.key), "also requires the cluster's ca.crt"),
        (
            Access(ca=good.ca, certificate=good.certificate, key=certs / "ca.key"),
            f"with the private key {certs / 'ca.key'}: expected PEM format",
        ),
    ):
        with pytest.raises(ExecutorError) as refusal:
            NodeList(NODE, access, insecure=False)
        assert why in str(refusal.value)


def test_a_token_is_not_sent_unencrypted_to_a_remote_host_by_default() -> None:
    with pytest.raises(ExecutorError, match="unencrypted") as refusal:
        NodeList("node1.example:7402", Access(token=TOKEN), insecure=False)
    assert TOKEN not in str(refusal.value)
    NodeList("node1.example:7402", Access(token=TOKEN), insecure=True)


def test_a_node_follows_a_rotation_of_its_token(harness: ExecutorHarness, tmp_path: Path) -> None:
    (tmp_path / "token").write_text(TOKEN)
    port = harness.executor.listen("127.0.0.1:0", Access(token_file=tmp_path / "token"))

    def is_accepted(token: str) -> bool:
        worker = RawWorker(port, access=Access(token=token))
        worker.until(lambda: bool(worker.words), "the node answers")
        worker.hang_up()
        return "welcome" in worker.words

    assert is_accepted(TOKEN)
    (tmp_path / "token").write_text(TOKEN[::-1])
    until(lambda: is_accepted(TOKEN[::-1]), "the new token is accepted")
