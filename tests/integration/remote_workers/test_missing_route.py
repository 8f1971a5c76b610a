"""A worker whose address answers, but not for workers, as a proxy without that route does."""

from concurrent.futures import ThreadPoolExecutor

import grpc

from tests.integration.remote_workers.session_worker import session_worker
from tests.waiting import until


def test_the_worker_reports_grpcs_details_and_does_not_blame_the_version(caplog):
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads)
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        try:
            with session_worker(f"127.0.0.1:{port}"):
                until(lambda: "does not accept `quorate worker`" in caplog.text, "the worker logs the refusal")
        finally:
            server.stop(0).wait()
    assert "Method not found" in caplog.text
    assert "version" not in caplog.text
