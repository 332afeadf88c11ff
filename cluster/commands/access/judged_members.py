"""Lists the members of a service's spec that were reviewed for use with deploy tokens.

Reviewed members are called judged. `token_policy` says which of them need a permission, and
`token_scope` which must not name objects of another stack. Any other member is closed to tokens
without the permission "privileged", until it has been reviewed and added here.
"""

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from cluster.model.services.service import ServiceSpec, TaskSpec
from cluster.rules.extensions import decode_extensions, member_problems
from cluster.rules.value_checks import members_of
from stack.engine_api.extensions import PreStartStep

JUDGED: Final[Mapping[str, str]] = {
    "ServiceSpec": "name labels task_template mode networks update_config rollback_config "
    "endpoint_spec",
    "ServiceMode": "replicated global_ replicated_job global_job",
    "ReplicatedMode": "replicas",
    "GlobalMode": "",
    "ReplicatedJobMode": "max_concurrent total_completions",
    "GlobalJobMode": "",
    "UpdateConfig": "parallelism delay failure_action monitor max_failure_ratio order",
    "EndpointSpec": "mode ports",
    "PortConfig": "name protocol target_port published_port publish_mode",
    # the task template
    "TaskSpec": "container_spec resources restart_policy placement networks log_driver "
    "force_update runtime extensions",
    "NetworkAttachmentConfig": "target aliases driver_opts",
    "Driver": "name options",
    "RestartPolicy": "condition delay max_attempts window",
    "Placement": "constraints preferences max_replicas platforms",
    "PlacementPreference": "spread",
    "SpreadOver": "spread_descriptor",
    "Platform": "architecture os",
    "ResourceRequirements": "limits reservations",
    "Limits": "nano_cpus memory_bytes pids",
    "Resources": "nano_cpus memory_bytes generic_resources",
    "GenericResource": "named_resource_spec discrete_resource_spec",
    "NamedResource": "kind value",
    "DiscreteResource": "kind value",
    # its container
    "ContainerSpec": "image labels command args hostname env dir user groups privileges init "
    "stop_signal tty open_stdin read_only mounts stop_grace_period health_check hosts dns_config "
    "secrets configs isolation sysctls capability_add capability_drop ulimits oom_score_adj",
    "Privileges": "credential_spec se_linux_context seccomp app_armor no_new_privileges",
    "CredentialSpec": "config file registry",
    "SelinuxContext": "disable user role type level",
    "SeccompOptions": "mode profile",
    "AppArmorOptions": "mode",
    "Mount": "type source target read_only consistency bind_options volume_options tmpfs_options",
    "BindOptions": "propagation non_recursive create_mountpoint read_only_non_recursive "
    "read_only_force_recursive",
    "VolumeOptions": "no_copy labels driver_config subpath",
    "TmpfsOptions": "size_bytes mode options",
    "HealthCheck": "test interval timeout retries start_period start_interval",
    "DnsConfig": "nameservers search options",
    "SecretReference": "file secret_id secret_name",
    "ConfigReference": "file runtime config_id config_name",
    "FileTarget": "name uid gid mode",
    "RuntimeTarget": "",
    "Ulimit": "name soft hard",
    # settings beyond the Engine API
    "Extensions": "http "
    "container depends_on networks ports post_start pre_start pre_stop pull_policy "
    "schedule shared_volumes time_limit_ns",
    "TaskExtensions": "has_http "
    "container ports pull_policy addresses post_start pre_start pre_stop",
    "Dependency": "condition restart required",
    "NetworkExtensions": "ipv4_address ipv6_address link_local_ips mac_address priority "
    "gw_priority interface_name",
    "PortExtensions": "target published protocol host_ips hide_client allow allow_at",
    "HttpRoute": "name path port redirect protocol password public strip_prefix",
    "Hook": "command user working_dir environment",
    "PreStartStep": "per_replica environment template container",
    "ContainerExtensions": "annotations blkio cgroup cgroup_parent cpu_count cpu_percent "
    "cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpuset device_cgroup_rules "
    "device_requests devices domainname ipc mac_address mem_swappiness memswap_limit "
    "oom_kill_disable pid runtime security_opt shm_size storage_opt userns_mode uts "
    "project_files volume_fills",
    "ProjectFile": "archive path target subpath",
    "VolumeFill": "volume path archive",
    "BlockIo": "weight weight_device device_read_bps device_read_iops device_write_bps "
    "device_write_iops",
    "DeviceWeight": "path weight",
    "DeviceRate": "path rate",
    "Device": "source target permissions",
    "DeviceRequest": "driver count device_ids capabilities options",
}
"""The members of each structure. `privileged` is missing: it is the permission itself."""


def unjudged_members(spec: ServiceSpec) -> Iterator[str]:
    """Yield the places of members that are set and that `JUDGED` does not list."""
    yield from _unjudged(spec, "")
    yield from _unjudged(decode_extensions(spec.labels), "")


def _unjudged(value: object, place: str) -> Iterator[str]:
    """Walk a value recursively, and yield the unlisted members that differ from their defaults."""
    if isinstance(value, tuple):
        for number, item in enumerate(value):
            yield from _unjudged(item, f"{place}[{number}]")
    elif isinstance(value, Mapping):
        for name, item in value.items():
            yield from _unjudged(item, f"{place}.{name}")
    elif isinstance(value, msgspec.Struct):
        judged = JUDGED.get(type(value).__name__, "").split()
        for member in members_of(type(value)):
            item = getattr(value, member.name)
            inner = f"{place}.{member.encode_name}".lstrip(".")
            if member.name in judged:
                yield from _unjudged(item, inner)
            elif item != _default(member):
                yield inner
    if isinstance(value, PreStartStep):  # later versions may know more members of its template
        for problem in member_problems(value.template, TaskSpec, f"{place}.template"):
            yield problem.place


def _default(member: msgspec.structs.FieldInfo) -> object:
    has_factory = member.default_factory is not msgspec.NODEFAULT
    return member.default_factory() if has_factory else member.default
