"""The names that `cluster` needs in addition to the public API. Applications must not use them.

`cluster` imports only from this module, `quorate.executor` and `quorate.executor.rpc`. Each name is imported on first
use, so that a client loads neither the scheduler nor the worker's code. To add a name, list it twice: in the imports,
which type checkers read, and in `_NAMES`.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.executor.checks.ask_check import ask as ask
    from quorate.executor.checks.callback_check import as_check as as_check
    from quorate.executor.checks.sql_text import commits_itself as commits_itself
    from quorate.executor.checks.sql_text import is_sqlite as is_sqlite
    from quorate.executor.engine.check_outcome import check_outcome as check_outcome
    from quorate.executor.engine.source_versions import SHARED_VERSION as SHARED_VERSION
    from quorate.executor.errors import ValueLost as ValueLost
    from quorate.executor.errors import needs_linux as needs_linux
    from quorate.executor.handlers.annotated_parameters import encode_for as encode_for
    from quorate.executor.handlers.batch import ANY_PARAMETERS as ANY_PARAMETERS
    from quorate.executor.handlers.batch import size_after as size_after
    from quorate.executor.handlers.check_option import load_check as load_check
    from quorate.executor.handlers.code_identity import code_digest as code_digest
    from quorate.executor.handlers.code_identity import code_of as code_of
    from quorate.executor.handlers.code_identity import with_code as with_code
    from quorate.executor.handlers.context import NOTE_CHARS_MAX as NOTE_CHARS_MAX
    from quorate.executor.handlers.declaration import NAME_CHARS_MAX as NAME_CHARS_MAX
    from quorate.executor.handlers.declared_functions import DeclaredFunction as DeclaredFunction
    from quorate.executor.handlers.declared_functions import declared_function as declared_function
    from quorate.executor.handlers.declared_functions import named_function as named_function
    from quorate.executor.handlers.entry_points import entry_points as entry_points
    from quorate.executor.handlers.foreign import ForeignError as ForeignError
    from quorate.executor.handlers.guarantee import check_name as check_name
    from quorate.executor.handlers.hidden_arguments import hidden_arguments as hidden_arguments
    from quorate.executor.handlers.hidden_arguments import secret_positions as secret_positions
    from quorate.executor.handlers.hooks import CHECK_VARIABLE as CHECK_VARIABLE
    from quorate.executor.handlers.hooks import is_checking as is_checking
    from quorate.executor.handlers.hooks import on_modules_loaded as on_modules_loaded
    from quorate.executor.handlers.limit import CLUSTER as CLUSTER
    from quorate.executor.handlers.limit import NAME_RULE as NAME_RULE
    from quorate.executor.handlers.limit import NODE as NODE
    from quorate.executor.handlers.limit import SIZE_MAX as SIZE_MAX
    from quorate.executor.handlers.limit import TENANT as TENANT
    from quorate.executor.handlers.limit import WORKER_CONCURRENCY as WORKER_CONCURRENCY
    from quorate.executor.handlers.limit import is_limit_name as is_limit_name
    from quorate.executor.handlers.outer_decorators import RunnableHandlers as RunnableHandlers
    from quorate.executor.handlers.parameter_types import ParameterTypes as ParameterTypes
    from quorate.executor.handlers.parameters import misfit as misfit
    from quorate.executor.handlers.parameters import takes_by_name as takes_by_name
    from quorate.executor.handlers.plugins.plugin_directory import PluginDirectory as PluginDirectory
    from quorate.executor.handlers.registry import registered as registered
    from quorate.executor.handlers.return_values import returns_none as returns_none
    from quorate.executor.handlers.source import IDENTIFY_CODE as IDENTIFY_CODE
    from quorate.executor.handlers.source import PRELOAD as PRELOAD
    from quorate.executor.handlers.source import VARIABLE as VARIABLE
    from quorate.executor.handlers.source import of_modules as of_modules
    from quorate.executor.retries import ATTEMPTS_MAX as ATTEMPTS_MAX
    from quorate.executor.retries import DEATHS as DEATHS
    from quorate.executor.retries import FREE_RULES as FREE_RULES
    from quorate.executor.retries import MISFIT as MISFIT
    from quorate.executor.retries import REPEATED as REPEATED
    from quorate.executor.retries import SETBACK_RULES as SETBACK_RULES
    from quorate.executor.retries import class_names as class_names
    from quorate.executor.retries import retry_later_in as retry_later_in
    from quorate.executor.retries import stored_name as stored_name
    from quorate.executor.running.remote_workers.access import Access as Access
    from quorate.executor.running.remote_workers.grpc_options import CLIENT_OPTIONS as CLIENT_OPTIONS
    from quorate.executor.running.remote_workers.grpc_options import CONNECT_TIMEOUT_MS as CONNECT_TIMEOUT_MS
    from quorate.executor.running.remote_workers.grpc_options import MESSAGE_BYTES_MAX as MESSAGE_BYTES_MAX
    from quorate.executor.running.remote_workers.grpc_options import SERVER_OPTIONS as SERVER_OPTIONS
    from quorate.executor.running.remote_workers.remote_workers import source_name_of as source_name_of
    from quorate.executor.running.remote_workers.renewed_credentials import RenewedCredentials as RenewedCredentials
    from quorate.executor.running.remote_workers.tls_diagnosis import load_ssl_context as load_ssl_context
    from quorate.executor.running.system.control_groups import ControlGroups as ControlGroups
    from quorate.executor.running.system.loopback import is_loopback as is_loopback
    from quorate.executor.running.waiting import waiting_for_tasks as waiting_for_tasks
    from quorate.executor.running.worker_process.call_here import run_batch_here as run_batch_here
    from quorate.executor.running.worker_process.call_here import run_batch_in_loop as run_batch_in_loop
    from quorate.executor.running.worker_process.call_here import run_here as run_here
    from quorate.executor.running.worker_process.call_here import run_in_loop as run_in_loop
    from quorate.executor.running.worker_process.calls import TRACEBACK_CHARS_MAX as TRACEBACK_CHARS_MAX
    from quorate.executor.running.worker_process.calls import TaskExpired as TaskExpired
    from quorate.executor.running.worker_process.calls import TaskWithdrawn as TaskWithdrawn
    from quorate.executor.running.worker_process.process_tree import Process as Process
    from quorate.executor.running.worker_process.process_tree import children as children
    from quorate.executor.running.worker_process.process_tree import is_suspended as is_suspended
    from quorate.executor.running.worker_process.process_tree import kill_trees as kill_trees
    from quorate.executor.running.worker_process.process_tree import read_process as read_process
    from quorate.executor.scheduling.capacity.snapshot import SLOT as SLOT
    from quorate.executor.scheduling.capacity.snapshot import PoolState as PoolState
    from quorate.executor.scheduling.capacity.snapshot import Profile as Profile
    from quorate.executor.scheduling.capacity.snapshot import Snapshot as Snapshot
    from quorate.executor.scheduling.lanes.handler_queue import CALL_BYTES_MAX as CALL_BYTES_MAX
    from quorate.executor.values import traces as traces
    from quorate.executor.values.current_task import CURRENT_TASK as CURRENT_TASK
    from quorate.executor.values.encoding.canonical import canonical_arguments as canonical_arguments
    from quorate.executor.values.encoding.canonical import sort_key as sort_key
    from quorate.executor.values.encoding.payload import CallShape as CallShape
    from quorate.executor.values.encoding.payload import call_shape as call_shape
    from quorate.executor.values.encoding.payload import decode_call as decode_call
    from quorate.executor.values.encoding.payload import encode_lost as encode_lost
    from quorate.executor.values.encoding.payload import lost_value as lost_value
    from quorate.executor.values.encoding.payload import model_refusal as model_refusal
    from quorate.executor.values.encoding.payload import with_keyword as with_keyword
    from quorate.executor.values.encoding.plain_values import DEPTH_MAX as DEPTH_MAX
    from quorate.executor.values.encoding.time_zones import MARKER as MARKER
    from quorate.executor.values.encoding.time_zones import join_zones as join_zones
    from quorate.executor.values.encoding.time_zones import split_zones as split_zones
    from quorate.executor.values.encoding.time_zones import without_repairs as without_repairs
    from quorate.executor.values.histogram import EDGES_S as EDGES_S
    from quorate.executor.values.histogram import Histogram as Histogram
    from quorate.executor.values.key_sequence import key_runs as key_runs
    from quorate.executor.values.key_sequence import pack_keys as pack_keys
    from quorate.executor.values.key_sequence import unpack_keys as unpack_keys
    from quorate.executor.values.run_log import PART_BYTES_MAX as PART_BYTES_MAX
    from quorate.executor.values.run_log import RUN_BITS as RUN_BITS
    from quorate.executor.values.run_log import RunLog as RunLog
    from quorate.executor.values.run_log import part_bytes as part_bytes
    from quorate.executor.values.secret_names import ALL_ARGUMENTS as ALL_ARGUMENTS
    from quorate.executor.values.secret_names import SECRET_NAME as SECRET_NAME
    from quorate.executor.values.secret_names import SECRET_STEMS as SECRET_STEMS
    from quorate.executor.values.secret_names import is_secret_name as is_secret_name
    from quorate.executor.values.stats import RunningTask as RunningTask
    from quorate.executor.values.task import LogForm as LogForm
    from quorate.executor.values.text.log_lines import LoggedTask as LoggedTask
    from quorate.executor.values.text.log_lines import log_formatter as log_formatter
    from quorate.executor.values.text.log_lines import logged_alias as logged_alias
    from quorate.executor.values.text.printable import printable as printable
    from quorate.executor.values.text.printable import printable_json as printable_json
    from quorate.executor.values.text.printable import utf8_safe as utf8_safe
    from quorate.executor.values.text.reloaded_file import ReloadedFile as ReloadedFile
    from quorate.executor.values.text.text_files import UnreadableFile as UnreadableFile
    from quorate.executor.values.text.text_files import decode_text as decode_text
    from quorate.executor.values.text.text_files import read_file as read_file
    from quorate.executor.values.text.text_files import read_text_file as read_text_file

_NAMES = {  # module -> the names that it provides
    "handlers.check_option": ("load_check",),
    "checks.callback_check": ("as_check",),
    "checks.ask_check": ("ask",),
    "handlers.code_identity": ("code_digest", "code_of", "with_code"),
    "handlers.source": ("IDENTIFY_CODE", "PRELOAD", "VARIABLE", "of_modules"),
    "handlers.foreign": ("ForeignError",),
    "checks.sql_text": ("commits_itself", "is_sqlite"),
    "engine.check_outcome": ("check_outcome",),
    "errors": ("ValueLost", "needs_linux"),
    "handlers.annotated_parameters": ("encode_for",),
    "handlers.batch": ("ANY_PARAMETERS", "size_after"),
    "handlers.context": ("NOTE_CHARS_MAX",),
    "handlers.declaration": ("NAME_CHARS_MAX",),
    "handlers.declared_functions": ("DeclaredFunction", "declared_function", "named_function"),
    "handlers.entry_points": ("entry_points",),
    "handlers.hidden_arguments": ("hidden_arguments", "secret_positions"),
    "values.current_task": ("CURRENT_TASK",),
    "values.secret_names": ("ALL_ARGUMENTS", "SECRET_NAME", "SECRET_STEMS", "is_secret_name"),
    "handlers.guarantee": ("check_name",),
    "handlers.hooks": ("CHECK_VARIABLE", "is_checking", "on_modules_loaded"),
    "engine.source_versions": ("SHARED_VERSION",),
    "handlers.limit": ("WORKER_CONCURRENCY", "CLUSTER", "NAME_RULE", "NODE", "SIZE_MAX", "TENANT", "is_limit_name"),
    "handlers.outer_decorators": ("RunnableHandlers",),
    "handlers.parameter_types": ("ParameterTypes",),
    "handlers.parameters": ("misfit", "takes_by_name"),
    "handlers.plugins.plugin_directory": ("PluginDirectory",),
    "handlers.registry": ("registered",),
    "handlers.return_values": ("returns_none",),
    "retries": (
        "ATTEMPTS_MAX",
        "DEATHS",
        "FREE_RULES",
        "MISFIT",
        "REPEATED",
        "SETBACK_RULES",
        "class_names",
        "retry_later_in",
        "stored_name",
    ),
    "running.remote_workers.remote_workers": ("source_name_of",),
    "scheduling.capacity.snapshot": ("SLOT", "PoolState", "Profile", "Snapshot"),
    "running.remote_workers.access": ("Access",),
    "running.remote_workers.grpc_options": (
        "CLIENT_OPTIONS",
        "CONNECT_TIMEOUT_MS",
        "MESSAGE_BYTES_MAX",
        "SERVER_OPTIONS",
    ),
    "running.remote_workers.renewed_credentials": ("RenewedCredentials",),
    "running.remote_workers.tls_diagnosis": ("load_ssl_context",),
    "running.system.control_groups": ("ControlGroups",),
    "running.system.loopback": ("is_loopback",),
    "running.waiting": ("waiting_for_tasks",),
    "running.worker_process.call_here": ("run_batch_here", "run_batch_in_loop", "run_here", "run_in_loop"),
    "running.worker_process.process_tree": ("Process", "children", "is_suspended", "kill_trees", "read_process"),
    "running.worker_process.calls": ("TaskExpired", "TaskWithdrawn", "TRACEBACK_CHARS_MAX"),
    "scheduling.lanes.handler_queue": ("CALL_BYTES_MAX",),
    "values": ("traces",),
    "values.encoding.canonical": ("canonical_arguments", "sort_key"),
    "values.encoding.payload": (
        "CallShape",
        "call_shape",
        "decode_call",
        "encode_lost",
        "lost_value",
        "model_refusal",
        "with_keyword",
    ),
    "values.encoding.plain_values": ("DEPTH_MAX",),
    "values.encoding.time_zones": ("MARKER", "join_zones", "split_zones", "without_repairs"),
    "values.histogram": ("EDGES_S", "Histogram"),
    "values.key_sequence": ("key_runs", "pack_keys", "unpack_keys"),
    "values.run_log": ("PART_BYTES_MAX", "RUN_BITS", "RunLog", "part_bytes"),
    "values.stats": ("RunningTask",),
    "values.task": ("LogForm",),
    "values.text.log_lines": ("LoggedTask", "log_formatter", "logged_alias"),
    "values.text.printable": ("printable", "printable_json", "utf8_safe"),
    "values.text.reloaded_file": ("ReloadedFile",),
    "values.text.text_files": ("UnreadableFile", "decode_text", "read_file", "read_text_file"),
}
_MODULES = {name: f"quorate.executor.{module}" for module, names in _NAMES.items() for name in names}

if not TYPE_CHECKING:  # a type checker that saw this function would accept any name

    def __getattr__(name: str) -> object:
        """Import a name on first use (PEP 562)."""
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(__import__(_MODULES[name], fromlist=[name]), name)  # `fromlist` also finds a submodule
