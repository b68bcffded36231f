"""Runs a command under the seccomp filters of a systemd unit: systemd-sandbox.py UNIT COMMAND..."""
import ctypes
import errno
import os
import socket
import subprocess
import sys

ALLOW, KILL, FAIL_WITH, EQUALS = 0x7FFF0000, 0x80000000, 0x00050000, 4
seccomp = ctypes.CDLL("libseccomp.so.2")
seccomp.seccomp_init.restype = ctypes.c_void_p


class Comparison(ctypes.Structure):
    _fields_ = [("argument", ctypes.c_uint), ("operator", ctypes.c_int), ("values", ctypes.c_uint64 * 2)]


def install(default, rules):
    context = ctypes.c_void_p(seccomp.seccomp_init(default))
    for action, call, comparisons in rules:
        number = seccomp.seccomp_syscall_resolve_name(call.encode())
        array = (Comparison * len(comparisons))(*comparisons)
        # Calls of other architectures have negative numbers.
        assert number < 0 or seccomp.seccomp_rule_add_array(context, action, number, len(array), array) == 0
    assert seccomp.seccomp_load(context) == 0


def calls_in(names):
    groups = [name for name in names if name.startswith("@")]
    if not groups:
        return set(names)
    lines = subprocess.check_output(["systemd-analyze", "syscall-filter", *groups], text=True).splitlines()
    members = [line.strip() for line in lines if line.startswith(" ") and "#" not in line]
    return set(names).difference(groups) | calls_in(members)


with open(sys.argv[1]) as file:
    unit = dict(line.strip().split("=", 1) for line in file if "=" in line)
calls = calls_in(unit["SystemCallFilter"].split())
families = [getattr(socket, name) for name in unit["RestrictAddressFamilies"].split()]
others = [Comparison(0, EQUALS, (family, 0)) for family in range(64) if family not in families]
install(ALLOW, [(FAIL_WITH | errno.EAFNOSUPPORT, "socket", [other]) for other in others])
error = unit.get("SystemCallErrorNumber")
install(FAIL_WITH | getattr(errno, error) if error else KILL, [(ALLOW, call, []) for call in calls])
os.execvp(sys.argv[2], sys.argv[2:])
