"""Has lego answer a DNS challenge for `issuer`, in a short-lived container on the leader's engine.

lego gets the cluster's account and a signing request, but never a certificate's key. Credentials
reach it through standard input, as the engine writes a container's variables to its disk.
"""

import json
import re
import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote, quote_plus, urlsplit

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, Unavailable
from cluster.features.proxy.storage import Ca
from cluster.model.units import MIB_BYTES
from stack.engine_api.dns_challenge import DnsSettings

DNS_TIMEOUT_S: Final = 1800
"""Some providers take a quarter of an hour to publish a record. The container then ends itself."""

CONTAINER: Final = "stackyard-lego"

_DIRECTORY: Final = "/work"
_USER: Final = "stackyard"  # for an account that exists, lego's --email only names a directory
_MEMORY_BYTES: Final = 256 * MIB_BYTES
_MIN_SECRET_CHARS: Final = 6  # shorter values are numbers and switches
_ERROR_LINES: Final = 3


class DnsOrder(NamedTuple):
    """What lego needs; the account's key and the signing request are in PEM."""

    settings: DnsSettings
    ca: Ca
    account_url: str
    account_key: str
    csr: str


async def order_with_lego(engine_socket: Path, order: DnsOrder) -> bytes:
    """Return the chain of a new certificate. Only one call may run at a time.

    Raises:
        ClusterError: the image cannot run, or lego has failed.
    """
    chain = bytearray()

    async def script() -> AsyncIterator[bytes]:
        yield _script(order).encode()

    async def write(data: bytes) -> None:
        chain.extend(data)

    command = {"Cmd": ["sh", "-e"], "AttachStdout": True, "AttachStderr": True}
    async with Engine(engine_socket) as engine, _container(engine, order.settings.image) as made:
        code, said = await engine.execute(made, command, script(), write=write)
    if code:
        reason = _reason(said.decode(errors="replace"), order.settings) or f"exit code {code}"
        raise Unavailable(f"the DNS challenge has failed: {reason}")
    return bytes(chain)


@asynccontextmanager
async def _container(engine: Engine, image: str) -> AsyncIterator[str]:
    if await engine.image_origin(image) is None:
        with Unavailable.wraps(f"the leading manager cannot pull {image}", ClusterError):
            await engine.pull(image)
    host = {
        "AutoRemove": True,
        "NetworkMode": "host",  # so that it reaches the authority as the leader does
        "ReadonlyRootfs": True,
        "Tmpfs": {_DIRECTORY: "mode=1777"},
        "CapDrop": ["ALL"],
        "SecurityOpt": ["no-new-privileges"],
        "Memory": _MEMORY_BYTES,
        "MemorySwap": _MEMORY_BYTES,  # no swap, which would take credentials to a disk
    }
    payload = {
        "Image": image,
        "Entrypoint": ["sleep", str(DNS_TIMEOUT_S)],
        "User": "65534:65534",
        "StopSignal": "SIGKILL",
        "HostConfig": host,
    }
    with suppress(ClusterError):  # a leader that was killed has left it
        await engine.remove(CONTAINER)
    container_id = await engine.create(CONTAINER, payload, (await engine.running()).newest)
    try:
        await engine.start(container_id)
        yield container_id
    finally:
        with suppress(ClusterError):
            await engine.remove(container_id)


def _script(order: DnsOrder) -> str:
    settings = order.settings
    account = f"accounts/{urlsplit(order.ca.url).netloc.replace(':', '_')}/{_USER}"
    registration = {"uri": order.account_url, "body": {"status": "valid"}}
    files = {
        f"{account}/account.json": json.dumps({"email": _USER, "registration": registration}),
        f"{account}/keys/{_USER}.key": order.account_key,
        "request.csr": order.csr,
    }
    variables = dict(settings.variables)
    if order.ca.roots:
        files["roots.pem"] = order.ca.roots
        variables["LEGO_CA_CERTIFICATES"] = "roots.pem"
    lego = ["lego", "--path=.", f"--server={order.ca.url}", f"--email={_USER}", "--csr=request.csr"]
    lego.append(f"--dns={settings.provider}")
    lego += (f"--dns.resolvers={resolver}" for resolver in settings.resolvers)
    lines = [f"cd {_DIRECTORY}", shlex.join(["mkdir", "-p", f"{account}/keys"])]
    lines += (f"printf %s {shlex.quote(text)} >{shlex.quote(path)}" for path, text in files.items())
    lines += (f"export {name}={shlex.quote(value)}" for name, value in variables.items())
    # The official image has the program in its root directory.
    lines.append(f"PATH=$PATH:/ {shlex.join(lego)} run </dev/null >&2")
    lines += ["rm -f certificates/*.issuer.crt", "cat certificates/*.crt"]
    return "".join(f"{line}\n" for line in lines)


def _reason(said: str, settings: DnsSettings) -> str:
    """Return the end of lego's output without the variables' values, which providers may quote."""
    by_length = sorted(settings.variables.items(), key=lambda item: -len(item[1]))
    for name, value in by_length:
        if len(value) >= _MIN_SECRET_CHARS:
            for form in (value, quote(value, safe=""), quote_plus(value), json.dumps(value)[1:-1]):
                said = said.replace(form, f"${name}")
    without_times = re.sub(r"(?m)^[\d/]+ [\d:]+ ", "", said)
    return " ".join(line.strip() for line in without_times.strip().splitlines()[-_ERROR_LINES:])
