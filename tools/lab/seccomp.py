"""A short seccomp profile for the lab's engines, which is used when `VARIABLE` is set.

runc compiles a container's profile for each start and each exec, health checks included. Docker's own
profile allows some 400 system calls for each of three architectures, which takes a quarter of the CPU
time of a start and half of that of an exec. This one names the calls that it refuses instead. Most of
the others that Docker refuses also need a capability that containers lack.
"""

import json
import os
from pathlib import Path

VARIABLE = "STACKYARD_LAB_SHORT_SECCOMP"

_NEW_USER_NAMESPACE = 0x10000000  # CLONE_NEWUSER, which would give a container all capabilities
_NOT_IMPLEMENTED = 38  # ENOSYS, after which the C library falls back to clone
_REFUSED = {"action": "SCMP_ACT_ERRNO"}
_REFUSED_TO_ORDINARY = {**_REFUSED, "excludes": {"caps": ["CAP_SYS_ADMIN"]}}
_HAS_NEW_USER_NAMESPACE = {
    "index": 0,
    "op": "SCMP_CMP_MASKED_EQ",
    "value": _NEW_USER_NAMESPACE,
    "valueTwo": _NEW_USER_NAMESPACE,
}
_PROFILE = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [
        {**_REFUSED, "names": ["add_key", "keyctl", "request_key", "userfaultfd"]},
        {**_REFUSED_TO_ORDINARY, "names": ["bpf", "perf_event_open", "setns", "unshare"]},
        {**_REFUSED_TO_ORDINARY, "names": ["clone"], "args": [_HAS_NEW_USER_NAMESPACE]},
        {**_REFUSED_TO_ORDINARY, "names": ["clone3"], "errnoRet": _NOT_IMPLEMENTED},
    ],
}


def short_profile(directory: Path) -> Path | None:
    """Write the profile into a directory and return its path, or None if it is not wanted."""
    if not os.environ.get(VARIABLE):
        return None
    path = directory / "seccomp.json"
    path.write_text(json.dumps(_PROFILE))
    return path
