"""Holds the secrets, configs and registry logins of this node's tasks, in memory only.

`worker` applies the dispatcher's messages to them, and the executor reads them. They are never
part of `local_state`: after a restart, containers that need one wait until the managers have sent
it.
"""

from cluster.errors import NotFound, Unavailable
from cluster.model.ids import ConfigId, SecretId, ServiceId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.services.secrets_configs import Config, ConfigSpec, Secret, SecretSpec
from cluster.model.units import Timestamp
from cluster.rpc.messages import AssignmentsMessage


class TaskDependencies:
    """The secrets, configs and logins that the dispatcher has sent.

    It is the `TaskSource` of `cluster.executor`, whose ports describe the methods.
    """

    def __init__(self) -> None:
        """Start empty."""
        self._secrets: dict[SecretId, Secret] = {}
        self._configs: dict[ConfigId, Config] = {}
        self._auths: dict[ServiceId, RegistryAuth] = {}
        self._coming: tuple[SecretId, ...] = ()
        self._is_complete = False

    def apply(self, message: AssignmentsMessage) -> None:
        """Add what a message contains, and drop what no task needs any more."""
        secrets = {secret.id: secret for secret in message.secrets}
        configs = {config.id: config for config in message.configs}
        # Threads read meanwhile, so no secret or config that stays may be missing for a moment.
        self._coming = (*self._coming, *message.more_secrets)
        if message.is_complete:
            self._secrets = secrets
            self._configs = configs
            self._auths.clear()
            self._is_complete = True
        else:
            self._secrets.update(secrets)
            self._configs.update(configs)
        self._coming = message.more_secrets
        self._auths.update((login.service_id, login.auth) for login in message.logins)
        for secret_id in message.removed_secrets:
            self._secrets.pop(secret_id, None)
        for config_id in message.removed_configs:
            self._configs.pop(config_id, None)
        for service_id in message.removed_logins:
            self._auths.pop(service_id, None)

    def secret(self, secret_id: SecretId, name: str) -> SecretSpec:
        is_coming = secret_id in self._coming
        secret = self._secrets.get(secret_id)
        if secret is None and is_coming:
            raise Unavailable(f"secret {name} not received yet: a manager is sending it")
        if secret is None:
            raise self._missing(f"secret {name}")
        return secret.spec

    def config(self, config_id: ConfigId, name: str) -> ConfigSpec:
        config = self._configs.get(config_id)
        if config is None:
            raise self._missing(f"config {name}")
        return config.spec

    def created_at(self, file_id: SecretId | ConfigId) -> Timestamp:
        file = self._secrets.get(SecretId(file_id)) or self._configs.get(ConfigId(file_id))
        return file.meta.created_at if file is not None else Timestamp(0)

    def registry_auth(self, service_id: ServiceId) -> RegistryAuth | None:
        if not self._is_complete:
            raise self._missing("the login for the image's registry")
        return self._auths.get(service_id)

    def forget(self) -> None:
        """Drop everything, as the node leaves the cluster."""
        self._secrets.clear()
        self._configs.clear()
        self._auths.clear()

    def _missing(self, what: str) -> NotFound | Unavailable:
        if not self._is_complete:
            return Unavailable(f"{what} not received yet: no manager has been reached")
        return NotFound(f"{what} not found: it was removed from the cluster")
