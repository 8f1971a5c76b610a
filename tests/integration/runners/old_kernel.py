"""Runs a program as on a kernel without pidfds (before Linux 5.3), or in an older container engine.

Usage: `python -m tests.integration.runners.old_kernel PROGRAM ARGUMENT ...`. A seccomp filter makes the pidfd system
calls fail with ENOSYS.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
import sys

PIDFD_SEND_SIGNAL, PIDFD_OPEN = 424, 434
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, FAIL = 0x7FFF0000, 0x00050000
SET_NO_NEW_PRIVILEGES, SET_SECCOMP, FILTER = 38, 22, 2


def forbid_pidfds() -> None:
    instructions = [
        (LOAD, 0, 0, 0),  # the number of the call
        (JUMP_IF_EQUAL, 2, 0, PIDFD_SEND_SIGNAL),
        (JUMP_IF_EQUAL, 1, 0, PIDFD_OPEN),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, FAIL | errno.ENOSYS),
    ]
    program = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *each) for each in instructions))
    header = struct.pack("HxxxxxxP", len(instructions), ctypes.addressof(program))
    library = ctypes.CDLL(None, use_errno=True)
    assert library.prctl(SET_NO_NEW_PRIVILEGES, 1, 0, 0, 0) == 0
    assert library.prctl(SET_SECCOMP, FILTER, header, 0, 0) == 0, os.strerror(ctypes.get_errno())


if __name__ == "__main__":
    forbid_pidfds()
    os.execvp(sys.argv[1], sys.argv[1:])
