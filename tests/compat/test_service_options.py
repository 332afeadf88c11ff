"""``stack service create`` and ``update`` have the same options as Docker's client."""

import json
import os
import re
import subprocess
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from stack.cli.objects.service import service as service_group
from tests.compat.conftest import IMAGE, DockerCli, StackCli

FOR_WINDOWS = {"--credential-spec", "--isolation"}

CREATED: dict[str, tuple[str, ...]] = {
    "cap-add": ("net_admin", "SYS_TIME"),
    "cap-drop": ("MKNOD",),
    "config": ("source=conf,target=/etc/conf,uid=7,mode=0440",),
    "constraint": ("node.role==manager",),
    "container-label": ("a.b=c",),
    "dns": ("9.9.9.9",),
    "dns-option": ("ndots:1",),
    "dns-search": ("example",),
    "endpoint-mode": ("vip",),
    "entrypoint": ("sh -c 'sleep 5'",),
    "env": ("A=1", "FROM_SHELL"),
    "env-file": ("more.env",),
    "generic-resource": ("gpu=2",),
    "group": ("6",),
    "health-cmd": ("true",),
    "health-interval": ("5s",),
    "health-retries": ("4",),
    "health-start-interval": ("1s",),
    "health-start-period": ("1m",),
    "health-timeout": ("2s",),
    "host": ("db:10.0.0.5",),
    "hostname": ("{{.Task.Slot}}",),
    "init": (),
    "label": ("x=1", "y"),
    "limit-cpu": ("0.5",),
    "limit-memory": ("64m",),
    "limit-pids": ("50",),
    "log-driver": ("json-file",),
    "log-opt": ("max-size=1m",),
    "mount": (
        "type=bind,source=/tmp,target=/b,ro,bind-propagation=rprivate,bind-recursive=disabled",
        (
            "source=data,target=/v,volume-nocopy,volume-label=l=1,volume-driver=local,"
            "volume-opt=type=nfs,volume-opt=device=:/x"
        ),
        "type=tmpfs,target=/t,tmpfs-size=1m,tmpfs-mode=1770",
    ),
    "network": ("name=front,alias=www,driver-opt=a=b",),
    "oom-score-adj": ("100",),
    "placement-pref": ("spread=node.labels.zone",),
    "publish": ("8000-8001:80-81/udp", "mode=host,published=8090,target=90"),
    "read-only": (),
    "replicas": ("2",),
    "replicas-max-per-node": ("1",),
    "reserve-cpu": ("0.1",),
    "reserve-memory": ("16m",),
    "restart-condition": ("on-failure",),
    "restart-delay": ("1s",),
    "restart-max-attempts": ("3",),
    "restart-window": ("1m",),
    "rollback-delay": ("1s",),
    "rollback-failure-action": ("continue",),
    "rollback-max-failure-ratio": ("0.25",),
    "rollback-monitor": ("2s",),
    "rollback-order": ("start-first",),
    "rollback-parallelism": ("0",),
    "secret": ("source=key,target=k.pem,uid=7,gid=8,mode=0400",),
    "stop-grace-period": ("3s",),
    "stop-signal": ("SIGINT",),
    "sysctl": ("net.core.somaxconn=1024",),
    "tty": (),
    "ulimit": ("nofile=100:200",),
    "update-delay": ("1s",),
    "update-failure-action": ("rollback",),
    "update-max-failure-ratio": ("0.5",),
    "update-monitor": ("2s",),
    "update-order": ("start-first",),
    "update-parallelism": ("2",),
    "user": ("1:2",),
    "workdir": ("/tmp",),
}
"""Every option that shapes a service, with its values."""

NEWER_THAN_THE_ENGINE = {"health-start-interval", "oom-score-adj"}
"""Docker's client refuses them where the engine may be an old one."""

OF_THE_COMMAND = {
    "detach", "max-concurrent", "mode", "name", "no-healthcheck", "no-resolve-image", "quiet",
    "with-registry-auth",
}  # fmt: skip

CHANGES: tuple[tuple[str, ...], ...] = (
    ("--cap-add", "CHOWN", "--cap-drop", "SYS_TIME"),
    ("--cap-add", "MKNOD", "--cap-drop", "FOWNER"),
    ("--cap-drop", "ALL"),
    ("--cap-add", "SYS_TIME"),
    ("--cap-drop", "FOWNER"),
    ("--env-add", "B=2", "--env-rm", "A"),
    ("--label-add", "z=1", "--label-rm", "x"),
    ("--no-healthcheck",),
    ("--publish-rm", "80/udp", "--publish-add", "8100:82"),
    ("--mount-rm", "/t", "--secret-rm", "key", "--network-rm", "front"),
    ("--constraint-add", "node.role!=worker", "--host-rm", "db:10.0.0.5"),
    ("--publish-add", "8101:82", "--host-add", "cache:10.0.0.6"),
    ("--publish-add", "8110-8111:84", "--host-add", "cache:10.0.0.7"),
    ("--host-rm", "cache", "--publish-rm", "84"),
    ("--log-driver", "syslog", "--log-opt", "tag=x"),
    ("--health-interval", "5s"),
    ("--replicas", "3", "--force", "--args", "sleep '7 8'"),
    ("--update-parallelism", "1", "--rollback-order", "stop-first", "--no-init"),
)
"""What is changed one after the other."""


def _options(help_text: str) -> set[str]:
    return set(re.findall(r"^ *(?:-\w, )?(--[a-z][a-z-]*)", help_text, re.MULTILINE))


def _theirs(command: str, home: Path) -> set[str]:
    """Return the options of Docker's client, which may be an older one that has fewer."""
    environment = {
        "HOME": str(home),
        "PATH": os.environ["PATH"],
        "DOCKER_HOST": "unix:///nowhere",
        "DOCKER_API_VERSION": "1.50",  # else options of newer engines are not shown
    }
    shown = subprocess.run(
        ["docker", "service", command, "--help"],
        capture_output=True, text=True, check=True, env=environment,
    )  # fmt: skip
    found = _options(shown.stdout)
    assert "--detach" in found
    return found


@pytest.mark.integration
@pytest.mark.parametrize("command", ["create", "update", "rollback"])
def test_every_option_exists(command: str, tmp_path: Path) -> None:
    theirs = _theirs(command, tmp_path) - FOR_WINDOWS
    ours = {name for one in service_group.commands[command].params for name in one.opts}
    assert theirs <= ours
    if command == "create":
        compared = {f"--{name}" for name in CREATED.keys() | OF_THE_COMMAND}
        assert theirs <= compared, "the test below tries every option"


async def _spec(docker: DockerCli, name: str) -> dict[str, Any]:
    spec: dict[str, Any] = json.loads(await docker("service", "inspect", name))[0]["Spec"]
    container = spec["TaskTemplate"]["ContainerSpec"]
    lists = [container.get(name) for name in ("Env", "Mounts", "CapabilityAdd", "CapabilityDrop")]
    lists += [spec["EndpointSpec"].get("Ports"), spec["TaskTemplate"]["Placement"]["Constraints"]]
    for items in lists:
        if items is not None:  # Docker's client sorts some of its lists
            items.sort(key=json.dumps)
    del spec["Name"]
    return spec


@pytest.mark.integration
async def test_both_clients_create_the_same_service(
    swarm: DockerCli, stack: StackCli, tmp_path: Path
) -> None:
    file = tmp_path / "more.env"
    file.write_text("# more\nC='3'\n")
    await swarm("network", "create", "--driver", "overlay", "front")
    await swarm("secret", "create", "key", "-", stdin=b"x")
    await swarm("config", "create", "conf", "-", stdin=b"x")
    words = ["--detach", "--no-resolve-image"]
    known = _theirs("create", tmp_path)
    for name, values in CREATED.items():
        if f"--{name}" not in known or name in NEWER_THAN_THE_ENGINE:
            continue
        if not values:
            words.append(f"--{name}")
        for value in values:
            words += [f"--{name}", str(file) if name == "env-file" else value]
    swarm.environment["FROM_SHELL"] = "yes"

    async def docker(*arguments: str) -> None:
        # Docker's client has --init=false
        await swarm("service", *("--init=false" if a == "--no-init" else a for a in arguments))

    async def our_client(*arguments: str) -> None:
        code, said = await stack.run("service", *arguments, FROM_SHELL="yes")
        assert code == 0, said

    theirs = await _specs(swarm, docker, words)
    ours = await _specs(swarm, our_client, words)
    for change, our, their in zip(("create", *CHANGES), ours, theirs, strict=True):
        assert our == their, change


async def _specs(
    docker: DockerCli, run: Callable[..., Awaitable[None]], words: Sequence[str]
) -> list[dict[str, Any]]:
    """Return what a client makes of a service, and then of each change; in the end it is gone."""
    await run("create", "--name", "web", *words, IMAGE, "a", "b")
    found = [await _spec(docker, "web")]
    for change in CHANGES:
        await run("update", *words[:2], *change, "web")
        found.append(await _spec(docker, "web"))
    await run("rm", "web")
    return found
