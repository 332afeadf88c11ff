"""Translates the container of a service to the API's ``ContainerSpec``."""

from stack.compose.types import Compose, Service
from stack.engine.payloads import Json
from stack.engine_api.front_proxies import EXPOSE_LABEL, names_no_port
from stack.translate.json_members import filled
from stack.translate.mounts import mount_payloads
from stack.translate.object_names import full_image, labelled
from stack.translate.secrets_configs import config_references, credential_config, secret_references
from stack.translate.security import effective, privileges


def container_spec(compose: Compose, service: Service) -> Json:
    """Return the ``ContainerSpec``, which still contains structs that the caller must encode.

    The API calls the entrypoint ``Command`` and the command ``Args``.
    """
    added, dropped = effective(service.cap_add, service.cap_drop)
    dns = {
        "Nameservers": service.dns,
        "Search": service.dns_search,
        "Options": service.dns_opt,
    }
    labels = dict(service.labels)
    if service.expose and names_no_port(labels, service.environment):
        labels[EXPOSE_LABEL] = " ".join(service.expose)
    spec = filled(
        {
            "Image": full_image(service.image),
            "Labels": labelled(compose.name, labels),
            "Command": service.entrypoint,
            "Args": service.command,
            "Hostname": service.hostname,
            "Env": sorted(f"{name}={value}" for name, value in service.environment.items()),
            "Dir": service.working_dir,
            "User": service.user,
            "Groups": service.group_add,
            "StopSignal": service.stop_signal,
            "TTY": service.tty,
            "OpenStdin": service.stdin_open,
            "ReadOnly": service.read_only,
            "Mounts": mount_payloads(compose, service),
            "Secrets": secret_references(compose, service),
            "Configs": config_references(compose, service),
            "Hosts": [f"{address} {host}" for host, address in service.extra_hosts],
            "DNSConfig": filled(dns),
            "Isolation": service.isolation,
            "Sysctls": service.sysctls,
            "CapabilityAdd": added,
            "CapabilityDrop": dropped,
            "Ulimits": service.ulimits,
            "OomScoreAdj": service.oom_score_adj,
        }
    )
    spec["Privileges"] = _privileges(compose, service)
    optional = {  # for these, 0 and false differ from unset
        "Init": service.init,
        "StopGracePeriod": service.stop_grace_period,
        "Healthcheck": service.healthcheck,
    }
    return spec | {name: value for name, value in optional.items() if value is not None}


def _privileges(compose: Compose, service: Service) -> Json:
    made, _ = privileges(service.name, service.container.security_opt)
    if (credentials := service.credential_spec) is not None:
        made["CredentialSpec"] = {
            "Config": credential_config(compose, service),
            "File": credentials.file,
            "Registry": credentials.registry,
        }
    return made
