"""Secrets and configs: data that tasks get as files.

Only nodes with tasks that use a secret receive it, and they keep it in memory. The API shows the
data of configs, but not of secrets.
"""

import msgspec

from cluster.model.ids import ConfigId, SecretId
from cluster.model.meta import Meta
from cluster.model.services.container import Driver
from cluster.model.spec_struct import Labels, ObjectStruct, SpecStruct


class SecretSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The spec of a secret; after its creation only name and labels change."""

    name: str = ""
    labels: Labels | None = None
    data: bytes = b""
    driver: Driver | None = None
    templating: Driver | None = None

    def __repr__(self) -> str:
        """Leave out the data, as this might end in a log or an error."""
        return f"SecretSpec(name={self.name!r}, data=<{len(self.data)} bytes>)"


class Secret(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="secret", tag_field="kind"):
    """A secret in the cluster."""

    id: SecretId
    meta: Meta
    spec: SecretSpec

    def without_data(self) -> Secret:
        """Return the secret as the API shows it."""
        return msgspec.structs.replace(self, spec=msgspec.structs.replace(self.spec, data=b""))


class ConfigSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The spec of a config; after its creation only name and labels change."""

    name: str = ""
    labels: Labels | None = None
    data: bytes = b""
    templating: Driver | None = None

    def __repr__(self) -> str:
        """Leave out the data, as configs often contain passwords."""
        return f"ConfigSpec(name={self.name!r}, data=<{len(self.data)} bytes>)"


class Config(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="config", tag_field="kind"):
    """A config in the cluster."""

    id: ConfigId
    meta: Meta
    spec: ConfigSpec
