"""Defines the messages between the leader and a node during the restore test of a backup.

The stored result is a `cluster.model.volumes.volume.RestoreTest`.
"""

from collections.abc import Mapping
from typing import Final, Literal

from cluster.model.images.registry_login import RegistryAuth
from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeBackup

CLONE_LABEL: Final = "com.stackyard.clone-of"
"""On an anonymous volume that takes the place of a named one in a restore test."""

START_TIMEOUT_S: Final = 1800.0
"""How long a container may take to become healthy."""


class RestoreTestOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A task of a service, with its own secrets and configs by ID; the node isolates it."""

    task: Task
    generations: Mapping[str, int]  # of the volumes that it gets clones of
    taken_at: Timestamp = Timestamp(0)  # the moment of their backups; 0 for the newest
    restore: Mapping[str, tuple[str, ...]] = {}  # commands for dumps, by volume
    secrets: Mapping[str, SecretSpec] = {}
    configs: Mapping[str, ConfigSpec] = {}
    auth: RegistryAuth | None = None
    fetched: tuple[VolumeBackup, ...] = ()  # off-site snapshots, in place of backups that it keeps
    may_recover: bool = False  # failed checks do not end the test before `START_TIMEOUT_S`


class RestoreTestResult(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How far the container got, or why the test has failed."""

    reached: Literal["nothing", "started", "healthy"] = "nothing"
    error: str = ""
    is_unready: bool = False  # the container has started on files, and was unhealthy or has exited
