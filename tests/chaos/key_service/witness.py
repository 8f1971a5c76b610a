"""The witness: a small TCP service that records task effects independently of the cluster under test.

`python witness.py FILE` listens on a free loopback port and prints "host:port". It appends each line that it receives
to FILE, and syncs before it acknowledges. An unacknowledged line may also be in the file, so a caller that retries must
make its lines distinguishable.

A line `?WORD` is a query for the number of lines whose first word is WORD. Lines are limited to LINE_BYTES_MAX bytes,
and connections beyond CALLERS_MAX are closed.
"""

from __future__ import annotations

import os
import selectors
import signal
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Final

LINE_BYTES_MAX: Final = 4096
CALLERS_MAX: Final = 256
LOG_BYTES_MAX: Final = 1 << 30
START_S: Final = 20.0
ANSWER: Final = b"ok\n"
QUESTION: Final = b"?"
ANSWER_BYTES_MAX: Final = 32


class WitnessSilent(OSError):
    """The witness did not acknowledge a line in time. The line may or may not be in the log."""


class Witness:
    """A client of the witness, for use by one thread."""

    def __init__(self, address: str, *, timeout_s: float = 5.0) -> None:
        host, _, port = address.rpartition(":")
        self._address, self._timeout_s = (host, int(port)), timeout_s
        self._socket: socket.socket | None = None

    def tell(self, line: str, *, midway: Callable[[], None] = lambda: None) -> None:
        """Record a line and return once it is on disk. `midway()` is called after half of it has been sent.

        Raises `WitnessSilent` without an acknowledgment, and `ValueError` for an invalid line.
        """
        if line.startswith(QUESTION.decode()):
            raise ValueError(f"a line that begins with {QUESTION.decode()} is a question: {line[:80]!r}")
        self._ask(line, midway)

    def count(self, word: str) -> int:
        """Return the number of recorded lines that start with this word. Raises `WitnessSilent`."""
        return int(self._ask(QUESTION.decode() + word, lambda: None))

    def _ask(self, line: str, midway: Callable[[], None]) -> bytes:
        data = line.encode() + b"\n"
        if "\n" in line or len(data) > LINE_BYTES_MAX:
            raise ValueError(f"one line of at most {LINE_BYTES_MAX} bytes was expected: {line[:80]!r}")
        try:
            if self._socket is None:
                self._socket = socket.create_connection(self._address, self._timeout_s)
                self._socket.settimeout(self._timeout_s)
            self._socket.sendall(data[: len(data) // 2])
            midway()
            self._socket.sendall(data[len(data) // 2 :])
            answer = b""
            while not answer.endswith(b"\n"):
                more = self._socket.recv(ANSWER_BYTES_MAX)
                if not more:
                    raise ConnectionResetError("the witness hung up")
                answer += more
            return answer
        except OSError as error:
            self.close()
            raise WitnessSilent(f"{line[:80]!r} was not confirmed: {error}") from error

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def __enter__(self) -> Witness:
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.close()


class WitnessProcess:
    """Starts and stops the witness service. Read its `log` with `read_log`, even after it has stopped."""

    def __init__(self, log: Path) -> None:
        self.log = log
        self.address = ""
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> str:
        """Start the service and return its address once it is listening."""
        process = subprocess.Popen([sys.executable, str(Path(__file__)), str(self.log)], stdout=subprocess.PIPE)
        self._process = process
        assert process.stdout is not None
        with selectors.DefaultSelector() as selector:
            selector.register(process.stdout, selectors.EVENT_READ)
            line = process.stdout.readline() if selector.select(START_S) else b""
        if not line.endswith(b"\n"):
            self.kill()
            raise WitnessSilent(f"the witness of {self.log} did not start within {START_S:g} s")
        self.address = line.decode().strip()
        return self.address

    def kill(self) -> None:
        """Kill the service if it is running. It needs no graceful shutdown."""
        if self._process is not None:
            self._process.send_signal(signal.SIGKILL)
            self._process.wait(10.0)
            assert self._process.stdout is not None
            self._process.stdout.close()
            self._process = None

    def __enter__(self) -> WitnessProcess:
        self.start()
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.kill()


def read_log(log: Path) -> list[str]:
    """Return all complete lines in arrival order. A torn last line was never acknowledged."""
    if not log.exists():
        return []
    if log.stat().st_size > LOG_BYTES_MAX:
        raise ValueError(f"{log} is larger than {LOG_BYTES_MAX} bytes")
    return [line.decode() for line in log.read_bytes().split(b"\n")[:-1]]


class _Service:
    def __init__(self, log: Path) -> None:
        self._log = os.open(log, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o644)
        _drop_torn_line(self._log, log)
        self._counts = Counter(_first_word(line) for line in log.read_bytes().splitlines())
        self._selector = selectors.DefaultSelector()
        self._unfinished: dict[socket.socket, bytes] = {}
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=CALLERS_MAX)
        self._selector.register(self._listener, selectors.EVENT_READ)
        self.address = "{}:{}".format(*self._listener.getsockname())

    def serve(self) -> None:
        while True:
            answers: dict[socket.socket, bytes] = {}
            lines: list[bytes] = []
            for key, _ in self._selector.select():
                if key.fileobj is self._listener:
                    self._accept()
                elif isinstance(key.fileobj, socket.socket):
                    answers[key.fileobj] = b"".join(self._take(line, lines) for line in self._receive(key.fileobj))
            if lines:
                _write_all(self._log, b"".join(line + b"\n" for line in lines))
                os.fsync(self._log)
            for caller, answer in answers.items():
                self._answer(caller, answer)

    def _take(self, line: bytes, lines: list[bytes]) -> bytes:
        """Add a line to `lines`, or answer a query. Return the reply to send once `lines` are on disk."""
        if line.startswith(QUESTION):
            return b"%d\n" % self._counts[line[len(QUESTION) :]]
        self._counts[_first_word(line)] += 1
        lines.append(line)
        return ANSWER

    def _accept(self) -> None:
        caller, _ = self._listener.accept()
        if len(self._unfinished) >= CALLERS_MAX:
            caller.close()
            return
        caller.setblocking(False)
        self._unfinished[caller] = b""
        self._selector.register(caller, selectors.EVENT_READ)

    def _receive(self, caller: socket.socket) -> list[bytes]:
        try:
            more = caller.recv(1 << 16)
        except BlockingIOError:
            return []
        except OSError:
            more = b""
        *lines, rest = (self._unfinished[caller] + more).split(b"\n")
        if not more or len(rest) > LINE_BYTES_MAX:
            self._end(caller)  # lines that arrived before the disconnect are still recorded
        else:
            self._unfinished[caller] = rest
        return lines

    def _answer(self, caller: socket.socket, answer: bytes) -> None:
        try:
            caller.sendall(answer)
        except OSError:  # the caller has disconnected or does not read; its lines are on disk anyway
            self._end(caller)

    def _end(self, caller: socket.socket) -> None:
        if self._unfinished.pop(caller, None) is not None:
            self._selector.unregister(caller)
            caller.close()


def _first_word(line: bytes) -> bytes:
    return line.partition(b" ")[0]


def _write_all(file: int, data: bytes) -> None:
    while data:
        data = data[os.write(file, data) :]


def _drop_torn_line(file: int, log: Path) -> None:
    """Remove a line that a killed witness left incomplete, so that the next line is not appended to it."""
    data = log.read_bytes()
    os.ftruncate(file, data.rfind(b"\n") + 1)


def main() -> None:
    service = _Service(Path(sys.argv[1]))
    sys.stdout.write(service.address + "\n")
    sys.stdout.flush()
    service.serve()


if __name__ == "__main__":
    main()
