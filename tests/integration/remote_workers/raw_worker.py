"""A scripted remote worker that sends exactly the messages that a test specifies."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from queue import SimpleQueue
from typing import Any

import grpc

from quorate.executor.rpc import Access, workers_pb2_grpc
from quorate.executor.rpc import workers_pb2 as pb

WAIT_S = 20.0


class RawWorker:
    """One gRPC stream. `tasks` holds the runs received, `words` the message types, and `error` the stream's error."""

    def __init__(
        self,
        port: int,
        *,
        handlers: tuple[pb.HandlerTerms, ...] = (pb.HandlerTerms(name="work"),),
        slots: int = 1,
        session: str = "",
        numbers: tuple[int, ...] = (),
        protocol: int = 1,
        access: Access = Access(),  # noqa: B008 - it is immutable
    ) -> None:
        self.session = session
        self.is_resumed = False
        self.tasks: list[pb.TaskRun] = []
        self.words: list[str] = []
        self.messages: list[pb.ToWorker] = []
        self.error: grpc.RpcError | None = None
        self._serial = 0
        self._changed = threading.Condition()
        self._said: SimpleQueue[pb.FromWorker | None] = SimpleQueue()
        hello = pb.WorkerHello(
            protocol=protocol, name="raw", slots=slots, handlers=handlers, session=session, numbers=numbers
        )
        self.say(hello=hello)
        address, credentials = f"127.0.0.1:{port}", access.client()
        self._channel = (
            grpc.secure_channel(address, credentials, access.options())
            if credentials
            else grpc.insecure_channel(address)
        )
        self._call: Any = workers_pb2_grpc.WorkersStub(self._channel).Work(self._words(), metadata=access.headers())
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _words(self) -> Iterator[pb.FromWorker]:
        while (word := self._said.get()) is not None:
            yield word

    def say(self, **word: object) -> None:
        self._said.put(pb.FromWorker(**word))  # type: ignore[arg-type]

    def end(self, *numbers: int, serial: int | None = None, **fields: Any) -> None:
        """Report that these tasks have ended, by default successfully."""
        self._serial = self._serial + 1 if serial is None else serial
        ends = [pb.TaskEnd(number=number, **fields) for number in numbers]
        self.say(ended=pb.TasksEnded(serial=self._serial, tasks=ends))

    def _read(self) -> None:
        try:
            for word in self._call:
                kind = word.WhichOneof("word")
                with self._changed:
                    self.words.append(kind)
                    self.messages.append(word)
                    if kind == "welcome":
                        self.session, self.is_resumed = word.welcome.session, word.welcome.is_resumed
                    elif kind == "run":
                        self.tasks += word.run.tasks
                    self._changed.notify_all()
        except grpc.RpcError as error:
            self.error = error
        with self._changed:
            self.words.append("end")
            self._changed.notify_all()

    def until(self, holds: Callable[[], bool], what: str) -> None:
        with self._changed:
            assert self._changed.wait_for(holds, WAIT_S), what

    def task(self, at: int = 0) -> pb.TaskRun:
        """Wait for the run with index `at`, and return it."""
        self.until(lambda: len(self.tasks) > at, f"task {at} did not come: {self.words}")
        return self.tasks[at]

    def heard(self, kind: str) -> None:
        self.until(lambda: kind in self.words, f"no {kind} came: {self.words}")

    def close(self) -> None:
        """Close the sending side, and wait for the node to end the stream."""
        self._said.put(None)
        self.heard("end")
        self._channel.close()

    def hang_up(self) -> None:
        """Drop the stream without notice, as after a network failure."""
        self._call.cancel()
        self._said.put(None)
        self._thread.join(WAIT_S)
        self._channel.close()
