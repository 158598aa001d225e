"""Runs a command on an imitation of Linux 5.0: every later system call fails with ENOSYS."""

import ctypes
import errno
import os
import struct
import sys

# From this number on, all architectures number their system calls alike.
FIRST_MISSING = 424
LOAD, JUMP_IF_AT_LEAST, RETURN = 0x20, 0x35, 0x06
FAIL, ALLOW = 0x0005_0000, 0x7FFF_0000
SET_SECCOMP, SET_NO_NEW_PRIVS, FILTER_MODE = 22, 38, 2

steps = [
    (LOAD, 0, 0, 0),
    (JUMP_IF_AT_LEAST, 0, 1, FIRST_MISSING),
    (RETURN, 0, 0, FAIL | errno.ENOSYS),
    (RETURN, 0, 0, ALLOW),
]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
program = struct.pack("HP", len(steps), ctypes.addressof(code))
prctl = ctypes.CDLL(None).prctl
assert prctl(SET_NO_NEW_PRIVS, 1, None, None, None) == 0
assert prctl(SET_SECCOMP, FILTER_MODE, program, None, None) == 0
os.execv(sys.argv[1], sys.argv[1:])
