"""Reads and writes the certificates and accounts of the reverse proxy in the state; pure.

The files have the layout of Caddy's storage. Each directory is stored as one secret, whose data
maps the paths of its files to their contents in MessagePack.
"""

import functools
import hashlib
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from cluster.features.proxy.attempts import Attempt
from cluster.model.ids import NewId, SecretId
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Secret, SecretSpec
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.store import proxy
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.proxy import CA_ACCOUNT, CA_ROOT

_CROWDED: Final = 1200
"""From this many directories on, unused ones are removed. This is above the limit on domains, so a
domain that is removed and comes back usually finds its certificate."""

_LOCAL_AUTHORITY: Final = "pki/authorities/local"
_PLACEHOLDER: Final = "placeholder"  # the directory of the self-signed certificate, and its file
_DIGEST_CHARS: Final = 20  # of a directory's path, in the name of its secret
_SAFE: Final = str.maketrans({":": "-", "/": "-", "+": "_plus_"})


class Ca(NamedTuple):
    """A certificate authority.

    Attributes:
        key: its name in the paths of the storage; empty if the proxy names no authority.
        account: the directory with the key of the account, or with the local authority's root.
        url: the directory URL of an ACME server; empty for the local authority.
        email: the contact of the account.
        roots: the certificates, in PEM, to trust for `url` instead of the system's.
        credentials: the line with the key that binds a new account to the user's at the authority.
    """

    key: str
    account: str
    url: str = ""
    email: str = ""
    roots: str = ""
    credentials: str = ""

    def __repr__(self) -> str:
        """Omit the credentials."""
        return f"Ca({self.key})"

    def directory(self, name: str) -> str:
        """Return the directory of a domain."""
        return f"certificates/{self.key}/{name}"


_NO_AUTHORITY: Final = Ca(key="", account="")


def authority_of(state: ClusterState) -> Ca:
    """Return the certificate authority that the proxy's configuration of Caddy names.

    Its `key` is empty if there is no proxy, or if the configuration has an unexpected form.
    """
    service = proxy.proxy_service(state)
    spec = service.spec if service is not None else ServiceSpec()
    with suppress(LookupError):
        config = state.configs.get(spec.task_template.container.configs[0].config_id)
        ca = _authority_in(config.spec.data if config else b"")
        if not ca.url:
            return ca
        secrets = proxy.mounted_secrets(state, spec)
        return ca._replace(
            roots=secrets.get(CA_ROOT, b"").decode("ascii", "ignore"),
            credentials=secrets.get(CA_ACCOUNT, b"").decode("ascii", "ignore"),
        )
    return _NO_AUTHORITY


def last_attempt(state: ClusterState, ca: Ca, name: str) -> Attempt:
    """Return the last attempt for a domain, which is all zeros if there has been none."""
    stored = read(state, ca.directory(name)).get("attempt", b"{}")
    return msgspec.json.decode(stored, type=Attempt)


def local_root(state: ClusterState) -> str:
    """Return the certificate of the local authority, in PEM; "" if there has never been one."""
    return read(state, _LOCAL_AUTHORITY).get("root.crt", b"").decode("ascii", "ignore")


def placeholder(state: ClusterState) -> bytes:
    """Return the self-signed certificate and its key, in PEM; b"" until the leader has made it."""
    return read(state, _PLACEHOLDER).get(_PLACEHOLDER, b"")


def write_placeholder(pem: bytes, new_id: NewId, tx: Transaction) -> None:
    """Store the self-signed certificate and its key, unless the cluster has one."""
    if not placeholder(tx.state):
        write(_PLACEHOLDER, {_PLACEHOLDER: pem}, new_id, tx)


def all_files(state: ClusterState) -> dict[str, bytes]:
    """Return the files of all directories by their paths, the newest directory last."""
    secrets = proxy.stored_directories(state).values()
    files: dict[str, bytes] = {}
    for secret in sorted(secrets, key=lambda secret: secret.meta.updated_at):
        files |= proxy.files_in(secret.spec.data)
    return files


def key_pairs(state: ClusterState) -> dict[str, bytes]:
    """Return the chain and key of each domain, in PEM.

    If several authorities have issued one, the present authority's counts, or else the newest.
    """
    files = all_files(state)
    present = authority_of(state).directory("")
    chains = [path for path in files if re.fullmatch(r"certificates/.*\.crt", path)]
    chains.sort(key=lambda path: path.startswith(present))  # later ones replace earlier ones
    pairs = {}
    for path in chains:
        stem = path.removesuffix(".crt")
        domain = stem.rpartition("/")[2]
        pairs[domain] = files[path] + b"\n" + files.get(f"{stem}.key", b"")
    return pairs


def read(state: ClusterState, directory: str) -> dict[str, bytes]:
    """Return the files of a directory by their names."""
    secret = _secret_of(state, directory)
    if secret is None:
        return {}
    files = proxy.files_in(secret.spec.data)
    return {path.rpartition("/")[2]: content for path, content in files.items()}


def write(directory: str, files: dict[str, bytes], new_id: NewId, tx: Transaction) -> None:
    """Add files to a directory, or replace them. A new directory may displace unused ones."""
    merged = read(tx.state, directory) | files
    by_path = {f"{directory}/{name}": content for name, content in merged.items()}
    data = msgspec.msgpack.encode(by_path, order="sorted")
    spec = SecretSpec(name=_secret_name(directory), data=data)
    secret = _secret_of(tx.state, directory)
    if secret is not None:
        tx.update(msgspec.structs.replace(secret, spec=spec))
    else:
        _remove_unused_if_crowded(tx)
        tx.create(Secret(id=SecretId(new_id()), meta=Meta(), spec=spec))


def unused_certificates(state: ClusterState) -> Iterator[tuple[str, Secret]]:
    """Yield the domains that no service has with their directories, unless a service mounts one."""
    services = state.services
    for secret in proxy.stored_directories(state).values():
        first_path = min(proxy.files_in(secret.spec.data), default="")
        match = re.match("certificates/.+/(?P<domain>.+)/", first_path)
        if match is None:  # an account, or the local authority
            continue
        domain = match["domain"]
        if not services.count("domain", domain) and not services.count("secret", secret.id):
            yield domain, secret


@functools.lru_cache(maxsize=1)
def _authority_in(configuration: bytes) -> Ca:
    """Return the authority without its secrets; parsing takes a millisecond, for every domain."""
    with suppress(ValueError, LookupError, TypeError):
        tls = msgspec.json.decode(configuration)["apps"]["tls"]
        issuer = tls["automation"]["policies"][0]["issuers"][0]
        url = issuer.get("ca", "local")
        if url == "local":
            return Ca(key="local", account=_LOCAL_AUTHORITY)
        host_and_path = url.removeprefix("https://").partition("?")[0].strip("/")
        email = issuer["email"]
        key = _directory_name(host_and_path)
        user = _directory_name(email) or "default"
        return Ca(key=key, account=f"acme/{key}/users/{user}", url=url, email=email)
    return _NO_AUTHORITY


def _directory_name(text: str) -> str:
    """Return the name that Caddy gives the directory for a URL or an email address."""
    return re.sub(r"\.\.|[^\w@.-]", "", text.lower().translate(_SAFE))


def _remove_unused_if_crowded(tx: Transaction) -> None:
    if len(proxy.stored_directories(tx.state)) >= _CROWDED:
        for _, secret in unused_certificates(tx.state):
            tx.delete(secret)


def _secret_of(state: ClusterState, directory: str) -> Secret | None:
    """Return the secret that stores a directory; a stack's secret of that name does not count."""
    named = state.secrets.each("name", _secret_name(directory))
    return next((secret for secret in named if not stack_of(secret.spec.labels)), None)


def _secret_name(directory: str) -> str:
    return proxy.SECRET_PREFIX + hashlib.sha256(directory.encode()).hexdigest()[:_DIGEST_CHARS]
