"""A real single-node Kafka (KRaft) for development, the demo and the tests.

A data directory holds one broker: its records and, in `broker.json`, its ports and process. The broker runs in its own
process session, so it can outlive the program that started it, and `attach` finds it again. It is not for production:
it has one replica, and short timeouts so that tests that kill it need not wait.
"""

from __future__ import annotations

import base64
import json
import signal
import socket
import subprocess
import time
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import psutil

from quorate.cluster.atomic_files import replace_file
from quorate.cluster.local.class_archive import archive_options, creating_archive
from quorate.cluster.local.free_ports import accepts_connections, free_ports
from quorate.cluster.local.kafka_jars import KAFKA_VERSION, BrokerError, find_java, kafka_jars
from quorate.cluster.local.processes import await_exits, is_alive, running_process

__all__ = ["BrokerError", "DevBroker"]

_HOST: Final = "127.0.0.1"
_STARTED: Final = b"Kafka Server started"
START_S: Final = 180.0  # long enough for a busy machine; a process that cannot start exits, and ends the wait
_POLL_S: Final = 0.05
_FORMAT_TIMEOUT_S: Final = 60.0
_SETTINGS: Final = """\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers={host}:{controller_port}
listeners=PLAINTEXT://{host}:{port},CONTROLLER://{host}:{controller_port}{more_listeners}
advertised.listeners=PLAINTEXT://{host}:{port}{more_advertised}
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT{more_protocols}
log.dirs={logs}
num.partitions=6
auto.create.topics.enable=false
default.replication.factor=1
offsets.topic.replication.factor=1
offsets.topic.num.partitions=6
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=4
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.coordinator.rebalance.protocols=classic,consumer
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=3000
group.consumer.min.session.timeout.ms=3000
group.consumer.session.timeout.ms=6000
group.consumer.min.heartbeat.interval.ms=500
group.consumer.heartbeat.interval.ms=1000
# A killed broker serves again only after its previous session has expired.
broker.session.timeout.ms=3000
broker.heartbeat.interval.ms=500
log.cleaner.dedupe.buffer.size=8388608
"""
# These favor a quick start over peak throughput.
_JVM_OPTIONS: Final = (
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseTransparentHugePages",
    "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
)


class DevBroker:
    """A Kafka broker process for development and tests, with its state in one directory.

    The broker listens on loopback and keeps running after your program exits, unless you stop it. The first start
    downloads Kafka and needs Java. Do not use it in production.

    Args:
        data_dir: Directory for the broker's records, configuration and log.
        port: Client port. 0 reuses the port of an earlier run in `data_dir`, or chooses a free port.
        heap_mb: Size of the Java heap in megabytes.
        listeners: Additional listeners, as a mapping from name to security protocol, such as `{"SCRAM": "SASL_SSL"}`.
        listeners_dialled_at: Host that the additional listeners advertise, for use behind a proxy on the same ports.
        properties: Additional `server.properties` entries, which override the defaults.
        joins: The running first broker of a cluster that this broker should join.
        version: Kafka version, 3.7 or later.
        jvm_options: Options for the JVM. By default, they favor a quick start over speed.
    """

    def __init__(
        self,
        data_dir: Path,
        *,
        port: int = 0,
        heap_mb: int = 384,
        listeners: Mapping[str, str] | None = None,
        listeners_dialled_at: str = _HOST,
        properties: Mapping[str, str] | None = None,
        joins: DevBroker | None = None,
        version: str = KAFKA_VERSION,
        jvm_options: Sequence[str] | None = None,
    ) -> None:
        self._dir = Path(data_dir).absolute()
        self._heap_mb = heap_mb
        self._process: psutil.Process | None = None
        self._child: subprocess.Popen[bytes] | None = None
        saved = _read_state(self._dir)
        self.port: int = port or saved.get("port") or free_ports(1)[0]
        self._controller_port: int = saved.get("controller_port") or free_ports(1)[0]
        self._protocols = dict(listeners or {})
        self._properties = dict(properties or {})
        self._first_broker = joins
        self._version = version
        self._jvm_options = _JVM_OPTIONS if jvm_options is None else jvm_options
        self._ports = {name: free_ports(1)[0] for name in self._protocols}
        self._advertised_host = listeners_dialled_at

    @classmethod
    def attach(cls, data_dir: Path) -> DevBroker | None:
        """Find the broker that is running in a directory, even if another process started it.

        Args:
            data_dir: The broker's data directory.

        Returns:
            The broker, or None if no broker is running there.
        """
        state = _read_state(Path(data_dir).absolute())
        process = running_process(state.get("pid", 0), state.get("started_ms", 0) / 1000)
        if process is None:
            return None
        broker = cls(data_dir, port=state["port"])
        broker._process = process
        return broker

    @property
    def bootstrap(self) -> str:
        """The broker's bootstrap address, as `host:port`."""
        return f"{_HOST}:{self.port}"

    def address_of(self, listener: str) -> str:
        """Return the address at which clients reach an additional listener.

        Args:
            listener: A name from `listeners`.

        Returns:
            The address, as `host:port`.

        Raises:
            KeyError: There is no such listener.
        """
        return f"{self._advertised_host}:{self._ports[listener]}"

    @property
    def pid(self) -> int | None:
        """The broker's process ID, or None if it is not running."""
        process = self._process
        return process.pid if process is not None and is_alive(process) else None

    @property
    def log_path(self) -> Path:
        """The path of the broker's log file."""
        return self._dir / "broker.log"

    def start(self, timeout_s: float = 60.0) -> str:
        """Start the broker and wait until it accepts clients. Does nothing if it is already running.

        Args:
            timeout_s: Seconds to wait for startup, not counting the download of Kafka.

        Returns:
            The bootstrap address, as `host:port`.

        Raises:
            BrokerError: Java or Kafka is not available, the port or directory is in use, or the broker did not start in
                time.
        """
        if self.pid is not None:
            return self.bootstrap
        if DevBroker.attach(self._dir) is not None:
            raise BrokerError(f"A broker is already running in {self._dir}: use DevBroker.attach, or stop it first.")
        _require_free(self.port)
        _require_free(self._controller_port)
        classpath, java = f"{kafka_jars(self._version)}/*", find_java()
        deadline = time.monotonic() + timeout_s
        try:
            self._dir.mkdir(parents=True, exist_ok=True)
            settings = self._write_settings()
            if not (self._dir / "logs" / "meta.properties").exists():
                self._format(java, classpath, settings)
            log_start = self.log_path.stat().st_size if self.log_path.exists() else 0
            self._launch(java, classpath, settings)
        except OSError as error:
            raise BrokerError(f"The broker in {self._dir} could not be started: {error}.") from None
        self._wait_until_serving(deadline, log_start, timeout_s)
        return self.bootstrap

    def stop(self, timeout_s: float = 10.0) -> None:
        """Shut the broker down gracefully. Does nothing if it is not running.

        Args:
            timeout_s: Seconds to wait before killing the process.
        """
        self._signal_and_wait(signal.SIGTERM, timeout_s)
        self.kill()

    def kill(self) -> None:
        """Kill the broker with SIGKILL to simulate a crash. Its data is kept for `restart`."""
        self._signal_and_wait(signal.SIGKILL, 10.0)

    def restart(self, timeout_s: float = 60.0) -> str:
        """Stop the broker if it is running, and start it again with the same port and data.

        Args:
            timeout_s: Seconds to wait for startup.

        Returns:
            The bootstrap address, as `host:port`.

        Raises:
            BrokerError: The broker did not start.
        """
        self.stop()
        return self.start(timeout_s)

    def _write_settings(self) -> Path:
        settings = self._dir / "server.properties"
        text = _SETTINGS.format(
            host=_HOST,
            port=self.port,
            controller_port=self._controller_port,
            logs=self._dir / "logs",
            more_listeners=self._more_listeners,
            more_advertised="".join(f",{name}://{self.address_of(name)}" for name in self._ports),
            more_protocols="".join(f",{name}:{protocol}" for name, protocol in self._protocols.items()),
        )
        overrides = self._joining_properties(self._first_broker) if self._first_broker else {}
        if self._has_fixed_quorum:
            overrides["controller.quorum.voters"] = f"1@{_HOST}:{self._controller_port}"
        # Later entries override earlier ones.
        text += "".join(f"{name}={value}\n" for name, value in {**overrides, **self._properties}.items())
        settings.write_text(text, encoding="utf-8")
        return settings

    @property
    def _more_listeners(self) -> str:
        return "".join(f",{name}://{_HOST}:{port}" for name, port in self._ports.items())

    def _joining_properties(self, first: DevBroker) -> dict[str, str]:
        """Return the settings of a broker that has no controller and uses that of `first`."""
        return {
            "process.roles": "broker",
            "node.id": str(self.port),
            "controller.quorum.bootstrap.servers": f"{_HOST}:{first._controller_port}",
            "listeners": f"PLAINTEXT://{_HOST}:{self.port}{self._more_listeners}",
        }

    @property
    def _has_fixed_quorum(self) -> bool:
        """Whether this Kafka version is older than 3.9 and so supports only a static controller quorum."""
        return tuple(map(int, self._version.split(".")[:2])) < (3, 9)

    def _cluster_id(self) -> str:
        text = (self._dir / "logs" / "meta.properties").read_text(encoding="utf-8")
        return next(line.partition("=")[2] for line in text.splitlines() if line.startswith("cluster.id="))

    def _format(self, java: Path, classpath: str, settings: Path) -> None:
        """Format the storage with a new cluster ID, or with the ID of the cluster that this broker joins."""
        # The zero byte keeps the ID from starting with "-", which would look like a command-line option.
        new_cluster_id = base64.urlsafe_b64encode(b"\x00" + uuid.uuid4().bytes[1:]).rstrip(b"=").decode()
        format_options = ["-t", new_cluster_id if self._first_broker is None else self._first_broker._cluster_id()]
        if self._first_broker is None and not self._has_fixed_quorum:
            format_options.append("--standalone")
        with creating_archive(java, kafka_jars(self._version)) as jvm_options:
            command = [str(java), "-XX:TieredStopAtLevel=1", *jvm_options, "-cp", classpath, "kafka.tools.StorageTool"]
            command += ["format", *format_options, "-c", str(settings)]
            try:
                result = subprocess.run(command, capture_output=True, timeout=_FORMAT_TIMEOUT_S, check=False)
            except subprocess.TimeoutExpired:
                raise BrokerError(
                    f"Formatting {self._dir} took longer than {_FORMAT_TIMEOUT_S:.0f} s: try again."
                ) from None
            if result.returncode != 0:
                reason = _last_line(result.stderr + result.stdout)
                raise BrokerError(f"Kafka could not format {self._dir} ({reason}): remove the directory.")

    def _launch(self, java: Path, classpath: str, settings: Path) -> None:
        """Start the JVM, and record its process and ports in `broker.json`."""
        logger = "-Dorg.slf4j.simpleLogger."
        command = [str(java), f"-Xmx{self._heap_mb}m", *self._jvm_options]
        command += archive_options(java, kafka_jars(self._version))
        command += [f"{logger}defaultLogLevel=warn", f"{logger}log.kafka.server=info", f"{logger}showDateTime=true"]
        command += ["-cp", classpath, "kafka.Kafka", str(settings)]
        with self.log_path.open("ab") as log:
            self._child = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self._dir, start_new_session=True
            )
        self._process = psutil.Process(self._child.pid)
        state = {
            "pid": self._child.pid,
            "started_ms": round(self._process.create_time() * 1000),
            "port": self.port,
            "controller_port": self._controller_port,
        }
        replace_file(self._dir / "broker.json", json.dumps(state).encode())

    def _wait_until_serving(self, deadline: float, log_start: int, timeout_s: float) -> None:
        """Wait until the log, read from byte `log_start`, reports the start and the port accepts connections."""
        while time.monotonic() < deadline:
            if self.pid is None:
                reason = _last_line(self._log_since(log_start))
                self.kill()
                raise BrokerError(f"Kafka exited during startup ({reason}): see {self.log_path}.")
            if _STARTED in self._log_since(log_start) and accepts_connections(self.bootstrap):
                return
            time.sleep(_POLL_S)
        self.kill()
        raise BrokerError(
            f"Kafka did not become ready at {self.bootstrap} within {timeout_s:.0f} s: see {self.log_path}."
        )

    def _log_since(self, start: int) -> bytes:
        with self.log_path.open("rb") as log:
            log.seek(start)
            return log.read(1 << 20)

    def _signal_and_wait(self, signum: signal.Signals, timeout_s: float) -> None:
        """Signal the broker, and forget its process if it exits within `timeout_s`."""
        process, child = self._process, self._child
        try:
            if process is not None and is_alive(process):
                process.send_signal(signum)
            if child is not None:
                child.wait(timeout_s)
            elif process is not None and await_exits([process], timeout_s):
                return  # `await_exits` returns the processes that are still running
        except (psutil.NoSuchProcess, subprocess.TimeoutExpired):
            return
        self._process = self._child = None


def _read_state(data_dir: Path) -> dict[str, int]:
    try:
        state = json.loads((data_dir / "broker.json").read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return {}
    return {name: value for name, value in state.items() if isinstance(value, int)} if state else {}


def _require_free(port: int) -> None:
    try:
        socket.create_server((_HOST, port)).close()
    except OSError:
        raise BrokerError(
            f"Port {port} is in use: stop the process that uses it, or choose another port for the broker."
        ) from None


def _last_line(output: bytes) -> str:
    lines = output.decode("utf-8", "replace").strip().splitlines()
    return lines[-1][:200] if lines else "no output"
