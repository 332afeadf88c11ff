"""Every setting of a service is translated."""

from typing import Any

from stack.compose.types import (
    CredentialSpec,
    Deploy,
    Healthcheck,
    Logging,
    Mount,
    Port,
    PreStart,
    Service,
    ServiceNetwork,
    Ulimit,
)
from stack.engine_api.extensions import (
    BlockIo,
    ContainerExtensions,
    Dependency,
    Device,
    DeviceRequest,
    Hook,
)
from tests.unit.stack.translate.translated import translate

NOT_TRANSLATED = {
    "configs", "secrets",  # refused by the loader in this version
    "http",  # has a form of its own; see test_entry_names.py
    "expose",  # only for a front proxy; see test_fronts.py
    "pre_deploy",  # turns the service into a job; see test_pre_deploy.py
    "container",  # its members are below
    "project_files", "volume_fills",  # are made from mounts; see tests/unit/stack/project_files/
}  # fmt: skip

SAMPLES: dict[str, Any] = {
    "name": "other",
    "image": "other:1",
    "command": ("x",),
    "entrypoint": ("x",),
    "environment": {"A": "1"},
    "labels": {"a": "1"},
    "working_dir": "/x",
    "user": "me",
    "hostname": "h",
    "stop_grace_period": 0,
    "stop_signal": "SIGINT",
    "init": False,
    "tty": True,
    "stdin_open": True,
    "read_only": True,
    "healthcheck": Healthcheck(test=("NONE",)),
    "post_start": (Hook(command=("x",)),),
    "pre_start": (PreStart(container=Service(name="web", image="other:1")),),
    "pre_stop": (Hook(command=("x",)),),
    "ports": (Port(target=80, mode="host"),),
    "mounts": (Mount(type="tmpfs", target="/x"),),
    "networks": (ServiceNetwork(name="front"),),
    "deploy": Deploy(replicas=3),
    "credential_spec": CredentialSpec(file="x"),
    "depends_on": {"db": Dependency()},
    "links": {"self": "web"},
    "network_mode": "host",
    "container_name": "x",
    "platform": "linux",
    "pull_policy": "always",
    "schedule": "@daily",
    "time_limit_ns": 10**9,
    "early_checks": False,
    "annotations": {"a": "1"},
    "domainname": "x",
    "mac_address": "02:42:ac:11:00:02",
    "isolation": "hyperv",
    "runtime": "x",
    "dns": ("1.1.1.1",),
    "dns_search": ("x",),
    "dns_opt": ("x",),
    "extra_hosts": (("a", "1.1.1.1"),),
    "group_add": ("x",),
    "cap_add": ("x",),
    "cap_drop": ("x",),
    "security_opt": ("x",),
    "privileged": True,
    "cgroup": "host",
    "cgroup_parent": "x",
    "ipc": "host",
    "pid": "host",
    "userns_mode": "host",
    "uts": "host",
    "devices": (Device(source="/dev/x"),),
    "device_cgroup_rules": ("c 1:3 r",),
    "device_requests": (DeviceRequest(count=-1),),
    "sysctls": {"a": "1"},
    "ulimits": (Ulimit(name="core", soft=0, hard=0),),
    "shm_size": 1,
    "storage_opt": {"a": "1"},
    "blkio": BlockIo(weight=10),
    "cpu_count": 1,
    "cpu_percent": 50,
    "cpu_period": 1,
    "cpu_quota": 1,
    "cpu_rt_period": 1,
    "cpu_rt_runtime": 1,
    "cpu_shares": 1,
    "cpuset": "0",
    "mem_swappiness": 0,
    "memswap_limit": 1,
    "oom_kill_disable": True,
    "oom_score_adj": 1,
    "logging": Logging(driver="none"),
}


def test_every_setting_of_a_service_is_translated() -> None:
    known = {*Service.__struct_fields__, *ContainerExtensions.__struct_fields__}
    assert known == SAMPLES.keys() | NOT_TRANSLATED
    plain = translate()
    assert [name for name, value in SAMPLES.items() if translate(**{name: value}) == plain] == []
