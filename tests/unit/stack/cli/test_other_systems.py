"""The client on macOS and Windows, as far as an interpreter on Linux can imitate them."""

import subprocess
import sys
from pathlib import Path

from tests.unit.stack.engine_server import EngineServer, serving

MACOS = """
import importlib, os, pkgutil, select, signal, socket, sys, time, urllib.request, zoneinfo
for module, names in {
    os: "O_PATH O_TMPFILE O_NOATIME getxattr listxattr memfd_create pidfd_open pipe2 fdatasync"
        " posix_fadvise posix_fallocate sched_getaffinity splice waitid getresuid eventfd",
    select: "epoll POLLRDHUP",
    signal: "sigtimedwait sigwaitinfo",
    socket: "SO_PEERCRED TCP_KEEPIDLE TCP_USER_TIMEOUT AF_NETLINK SOCK_CLOEXEC",
    time: "CLOCK_BOOTTIME",
}.items():
    for name in names.split():
        vars(module).pop(name, None)

def without_proc(event, arguments):
    if event in ("open", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys")):
        raise FileNotFoundError(2, "No such file or directory", arguments[0])

sys.addaudithook(without_proc)
sys.platform = "darwin"
import stack
for module in pkgutil.walk_packages(stack.__path__, "stack."):
    if module.name != "stack.__main__":
        importlib.import_module(module.name)
for line in ("config", "check", "deploy --detach shop", "ls", "logs shop_web", "rm -y shop"):
    assert stack.cli.main.run(line.split()) == 0, line
"""
WINDOWS = """
import sys
sys.platform = "win32"
sys.modules.update(pwd=None, fcntl=None, termios=None)
import stack.__main__
"""


def python(program: str, directory: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", program]
    return subprocess.run(
        command, cwd=directory, env=variables, capture_output=True, text=True, check=False
    )


def test_a_stack_is_deployed_without_what_only_linux_has(tmp_path: Path) -> None:
    (tmp_path / "docker-compose.yml").write_text("services: {web: {image: 'web:1'}}")
    with serving(EngineServer(), tmp_path) as host:
        done = python(MACOS, tmp_path, DOCKER_HOST=host, HOME=str(tmp_path))
    assert done.returncode == 0, done.stderr


def test_windows_gets_one_line_of_advice(tmp_path: Path) -> None:
    done = python(WINDOWS, tmp_path)
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert "use it in WSL" in line
