"""Translates settings that Docker Swarm's services lack for the engine's container-create request.

`stack.engine_api.extensions` defines them, and `create_payload` puts them into the request.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from cluster.engine.api_version import ApiVersion
from cluster.model.networks.port_guard import PortGuard
from cluster.model.services.generic_resources import with_names
from cluster.model.services.resources import GenericResource
from cluster.model.spec_struct import Json, kept
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from stack.engine_api.extensions import BlockIo, ContainerExtensions, DeviceRequest

ENDPOINTS_HAVE_MACS: Final = ApiVersion(1, 44)
"""From this API on a MAC address belongs to an endpoint; newer engines refuse or ignore one for the
whole container."""

UNMASKED: Final = "systempaths=unconfined"  # the one security option that engines do not take


def newer_settings(container: ContainerExtensions) -> Iterator[tuple[str, ApiVersion]]:
    """Yield settings that older engines ignore, each with the first API that has it."""
    if container.annotations:
        yield "annotations", ApiVersion(1, 43)
    if container.cgroup:
        yield "cgroup", ApiVersion(1, 41)
    if container.device_requests:
        yield "gpus and other device requests", ApiVersion(1, 40)


def config_settings(container: ContainerExtensions, api_version: ApiVersion) -> Json:
    """Return the members of the request that lie outside ``HostConfig``."""
    is_container_wide = api_version < ENDPOINTS_HAVE_MACS
    return kept(
        Domainname=container.domainname,
        MacAddress=container.mac_address if is_container_wide else "",
    )


def host_settings(container: ContainerExtensions, given: Iterable[GenericResource]) -> Json:
    """Return members of ``HostConfig``, except the security options that are passed as such.

    `given` are the generic resources assigned to the task.
    """
    settings = kept(
        Privileged=container.privileged,
        Annotations=dict(container.annotations),
        Devices=[
            {
                "PathOnHost": device.source,
                "PathInContainer": device.target or device.source,
                "CgroupPermissions": device.permissions,
            }
            for device in container.devices
        ],
        DeviceRequests=[
            _device_request(request) for request in with_names(container.device_requests, given)
        ],
        DeviceCgroupRules=list(container.device_cgroup_rules),
        Runtime=container.runtime,
        ShmSize=container.shm_size,
        StorageOpt=dict(container.storage_opt),
        CgroupnsMode=container.cgroup,
        CgroupParent=container.cgroup_parent,
        IpcMode=container.ipc,
        PidMode=container.pid,
        UTSMode=container.uts,
        UsernsMode=container.userns_mode,
        CpuShares=container.cpu_shares,
        CpuPeriod=container.cpu_period,
        CpuQuota=container.cpu_quota,
        CpuRealtimePeriod=container.cpu_rt_period,
        CpuRealtimeRuntime=container.cpu_rt_runtime,
        CpusetCpus=container.cpuset,
        CpuCount=container.cpu_count,
        CpuPercent=container.cpu_percent,
        MemorySwap=container.memswap_limit,
        OomKillDisable=container.oom_kill_disable,
        **_block_io(container.blkio or BlockIo()),
    )
    if container.mem_swappiness is not None:  # 0 is a value, not unset
        settings["MemorySwappiness"] = container.mem_swappiness
    if UNMASKED in container.security_opt:  # empty, as without them the engine masks its defaults
        settings["MaskedPaths"] = settings["ReadonlyPaths"] = []
    return settings


def host_ips(task: Task, target: int, published: int, protocol: str) -> tuple[str, ...]:
    """Return the node's addresses on which to publish a port; ("",) means all."""
    for port in extensions_of(task.spec).ports:
        if (port.target, port.published, port.protocol) == (target, published, protocol):
            return port.addresses or ("",)
    return ("",)


def port_guards(task: Task) -> tuple[PortGuard, ...]:
    """Return the allowed sources of each host-mode port of a task that restricts them."""
    return tuple(
        PortGuard(
            protocol=port.protocol,
            port=port.published,
            allow=port.allow,
            addresses=port.addresses,
            target_port=port.target,
        )
        for port in extensions_of(task.spec).ports
        if port.allow
    )


def _device_request(request: DeviceRequest) -> Json:
    return {
        "Driver": request.driver,
        "Count": request.count,
        "DeviceIDs": list(request.device_ids) or None,
        "Capabilities": [list(request.capabilities)],
        "Options": dict(request.options),
    }


def _block_io(blkio: BlockIo) -> Json:
    rates = {
        "BlkioDeviceReadBps": blkio.device_read_bps,
        "BlkioDeviceReadIOps": blkio.device_read_iops,
        "BlkioDeviceWriteBps": blkio.device_write_bps,
        "BlkioDeviceWriteIOps": blkio.device_write_iops,
    }
    weights = [{"Path": one.path, "Weight": one.weight} for one in blkio.weight_device]
    limits = {name: [{"Path": one.path, "Rate": one.rate} for one in rates[name]] for name in rates}
    return {"BlkioWeight": blkio.weight, "BlkioWeightDevice": weights, **limits}
