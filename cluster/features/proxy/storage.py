"""Reads and writes the certificates and accounts of the reverse proxy in the state; pure.

They have the layout of Caddy's storage. Each directory is one secret, with its files by their
paths in MessagePack.
"""

import hashlib
import re
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from cluster.model.ids import NewId, SecretId
from cluster.model.meta import Meta
from cluster.model.secrets_configs import Secret, SecretSpec
from cluster.model.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.store import proxy
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

_CROWDED: Final = 1200
_SAFE: Final = str.maketrans({":": "-", "/": "-", "+": "_plus_"})  # as Caddy names directories


class Ca(NamedTuple):
    """An ACME server, or the local CA if it has no URL; `key` and `account` are directories."""

    key: str
    account: str
    url: str = ""
    email: str = ""
    roots: str = ""

    def directory(self, name: str) -> str:
        """Return the directory of a domain."""
        return f"certificates/{self.key}/{name}"


class Attempt(msgspec.Struct):
    """The last order for a domain. It counts as failed until it has succeeded."""

    at_s: int = 0
    pause_s: int = 0
    failures: int = 0
    is_here: bool = False  # the domain has led to this cluster since the failures began
    error: str = ""
    challenge: str = ""  # which the replicas answer meanwhile, in JSON

    def following(self, now_s: int, *, is_here: bool) -> "Attempt | None":
        """Return the next attempt if the pause is over, or the domain has begun to lead here."""
        has_arrived = self.failures and is_here and not self.is_here
        if abs(now_s - self.at_s) < self.pause_s and not has_arrived:
            return None
        earlier = 0 if has_arrived else self.failures
        return Attempt(now_s, 30 << min(earlier, 5), earlier + 1, is_here, self.error)


def authority_of(state: ClusterState) -> Ca:
    """Return the certificate authority that Caddy's configuration names; without one, no key."""
    spec = service.spec if (service := proxy.proxy_service(state)) else ServiceSpec()
    with suppress(ValueError, LookupError, TypeError):
        config = state.configs.get(spec.task_template.container.configs[0].config_id)
        tls = msgspec.json.decode(config.spec.data if config else b"")["apps"]["tls"]
        issuer = tls["automation"]["policies"][0]["issuers"][0]
        if (url := issuer.get("ca", "local")) == "local":
            return Ca("local", "pki/authorities/local")
        texts = url.removeprefix("https://").partition("?")[0].strip("/"), issuer["email"]
        key, user = (re.sub(r"\.\.|[^\w@.-]", "", one.lower().translate(_SAFE)) for one in texts)
        roots = proxy.mounted_secrets(state, spec).get("ca-root", b"").decode("ascii", "ignore")
        return Ca(key, f"acme/{key}/users/{user or 'default'}", url, issuer["email"], roots)
    return Ca("", "")


def last_attempt(state: ClusterState, ca: Ca, name: str) -> Attempt:
    """Return the last attempt for a domain."""
    return msgspec.json.decode(read(state, ca.directory(name)).get("attempt", b"{}"), type=Attempt)


def all_files(state: ClusterState) -> dict[str, bytes]:
    """Return all files by their paths, the newest last."""
    stored = sorted(proxy.stored_directories(state).values(), key=lambda one: one.meta.updated_at)
    return {path: data for one in stored for path, data in proxy.files_in(one.spec.data).items()}


def key_pairs(state: ClusterState) -> dict[str, bytes]:
    """Return the chain and key of each domain: of the present authority, or else the newest."""
    files = all_files(state)
    present = authority_of(state).directory("")
    stems = [path[:-4] for path in files if re.fullmatch(r"certificates/.*\.crt", path)]
    return {
        stem.rpartition("/")[2]: files[f"{stem}.crt"] + b"\n" + files.get(f"{stem}.key", b"")
        for stem in sorted(stems, key=lambda stem: stem.startswith(present))
    }


def read(state: ClusterState, directory: str) -> dict[str, bytes]:
    """Return the files of a directory by their names."""
    files = proxy.files_in(secret.spec.data) if (secret := _find(state, directory)[1]) else {}
    return {path.rpartition("/")[2]: content for path, content in files.items()}


def write(directory: str, files: dict[str, bytes], new_id: NewId, tx: Transaction) -> None:
    """Add files to a directory. If there are many, remove those of domains that no service has."""
    name, secret = _find(tx.state, directory)
    paths = {f"{directory}/{k}": v for k, v in (read(tx.state, directory) | files).items()}
    spec = SecretSpec(name=name, data=msgspec.msgpack.encode(paths, order="sorted"))
    if secret is not None:
        tx.update(msgspec.structs.replace(secret, spec=spec))
        return
    stored = proxy.stored_directories(tx.state)
    services = tx.state.services
    for one in stored.values() if len(stored) >= _CROWDED else ():
        found = re.match("certificates/.+/(.+)/", min(proxy.files_in(one.spec.data), default=""))
        if found and not services.count("domain", found[1]) + services.count("secret", one.id):
            tx.delete(one)
    tx.create(Secret(id=SecretId(new_id()), meta=Meta(), spec=spec))


def _find(state: ClusterState, directory: str) -> tuple[str, Secret | None]:
    name = proxy.SECRET_PREFIX + hashlib.sha256(directory.encode()).hexdigest()[:20]
    found = (one for one in state.secrets.each("name", name) if not stack_of(one.spec.labels))
    return name, next(found, None)
