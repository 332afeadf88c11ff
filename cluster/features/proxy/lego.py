"""Has lego answer a DNS challenge for `issuer`, in a short-lived container on the leader's engine.

lego gets the cluster's account and a signing request, but never a certificate's key. Credentials
reach it through standard input, as the engine writes a container's variables to its disk.

Each DNS provider has its own API. lego knows over a hundred, but Debian's build leaves many out, so
this runs the official image, which each manager must be able to pull.

This module matches text of lego.
"""

import asyncio
import json
import re
import shlex
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote, quote_plus, urlsplit

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, Unavailable
from cluster.features.proxy.storage import Ca
from cluster.model.spec_struct import Json
from cluster.model.units import MIB_BYTES
from cluster.runtime.task_group import run_beside
from stack.engine_api.dns_challenge import DnsSettings

DNS_TIMEOUT_S: Final = 1800
"""Some providers take a quarter of an hour to publish a record. The container then ends itself."""

CONTAINER: Final = "stackyard-lego"

_DIRECTORY: Final = "/work"
_PRINT_CHAIN: Final = f"cd {_DIRECTORY}/certificates && rm -f *.issuer.crt && cat ./*.crt"
_USER: Final = "stackyard"  # for an account that exists, lego's --email only names a directory
_MEMORY_BYTES: Final = 256 * MIB_BYTES
_MIN_SECRET_CHARS: Final = 6  # shorter values are numbers and switches
_ERROR_LINES: Final = 3
_MAX_REASON_CHARS: Final = 600  # so that the stored error has room for a hint

_RATE_LIMIT: Final = re.compile(r"urn:ietf:params:acme:error:rateLimited[ :]*(.*)")
_END_OF_LIMIT: Final = re.compile(r"retry after (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) UTC")
"""Let's Encrypt's wording. lego does not print the header Retry-After."""

_ALIAS: Final = re.compile(r'Found CNAME entry for "(_acme-challenge\.\S+)\.": "(\S+)\."')


class DnsOrder(NamedTuple):
    """What lego needs; the account's key and the signing request are in PEM."""

    settings: DnsSettings
    ca: Ca
    account_url: str
    account_key: str
    csr: str


class RateLimited(Unavailable):
    """The authority refuses orders until the Unix time `until_s`, which is 0 if it has not said."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"a rate limit of the certificate authority is reached: {reason}")
        self.until_s = 0
        if found := _END_OF_LIMIT.search(reason):
            with suppress(ValueError):
                self.until_s = int(datetime.fromisoformat(f"{found[1]}Z").timestamp())


async def order_with_lego(engine_socket: Path, order: DnsOrder) -> bytes:
    """Return the chain of a new certificate. Only one call may run at a time.

    Raises:
        RateLimited: lego has met a rate limit, for whose end it would wait for hours.
        ClusterError: the image cannot run, or lego has failed or has run out of time.
    """
    output = _Output(order.settings)
    chain = bytearray()

    async def script() -> AsyncIterator[bytes]:
        yield _script(order).encode()

    async def write(data: bytes) -> None:
        chain.extend(data)

    try:
        async with (
            asyncio.timeout(DNS_TIMEOUT_S),
            Engine(engine_socket) as engine,
            _container(engine, order.settings.image) as made,
        ):
            running = engine.execute(made, _shell("-e"), script(), write=output.add)
            code, _ = await run_beside(running, output.fail_at_rate_limit())
            if code:
                await output.add(b"\n")
                raise output.error("the DNS challenge has failed", f"exit code {code}")
            await engine.execute(made, _shell("-c", _PRINT_CHAIN), write=write)
    except TimeoutError:
        raise output.error(
            "the DNS challenge took over half an hour", "lego said nothing"
        ) from None
    return bytes(chain)


class _Output:
    """Follows lego's output. It keeps only whole lines, as a part could hold half a secret."""

    def __init__(self, settings: DnsSettings) -> None:
        self._settings = settings
        self._unfinished = b""
        self._lines: deque[str] = deque(maxlen=_ERROR_LINES)
        self._hint = ""
        self._rate_limits: asyncio.Queue[str] = asyncio.Queue()

    async def add(self, data: bytes) -> None:
        """Take more output."""
        *lines, self._unfinished = (self._unfinished + data).split(b"\n")
        for raw_line in lines:
            line = _shown(raw_line.decode(errors="replace"), self._settings)
            if limit := _RATE_LIMIT.search(line):
                self._rate_limits.put_nowait(limit[1] or line)
            if alias := _ALIAS.search(line):
                self._hint = (
                    f"{alias[1]} is an alias of {alias[2]}, where lego puts the challenge: if only"
                    " a wildcard CNAME makes it one, add LEGO_DISABLE_CNAME_SUPPORT=true to the"
                    " file of 'stack proxy up --dns'"
                )
            elif line:
                self._lines.append(line)

    async def fail_at_rate_limit(self) -> None:
        """Raise `RateLimited` as soon as a line names a rate limit."""
        raise RateLimited(await self._rate_limits.get())

    def error(self, what: str, if_silent: str) -> Unavailable:
        """Return an error with the end of the output."""
        reason = " ".join(self._lines) or if_silent
        if len(reason) > _MAX_REASON_CHARS:
            half = _MAX_REASON_CHARS // 2
            reason = f"{reason[:half]} ... {reason[-half:]}"
        return Unavailable(f"{what}: {reason}", hint=self._hint)


def _shell(*arguments: str) -> Json:
    return {"Cmd": ["sh", *arguments], "AttachStdout": True, "AttachStderr": True}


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
    # Without --eab, lego refuses an authority that binds accounts, even if the account exists.
    lego += ("--eab", f"--dns={settings.provider}")
    lego += (f"--dns.resolvers={resolver}" for resolver in settings.resolvers)
    lines = ["exec 2>&1", f"cd {_DIRECTORY}", shlex.join(["mkdir", "-p", f"{account}/keys"])]
    lines += (f"printf %s {shlex.quote(text)} >{shlex.quote(path)}" for path, text in files.items())
    lines += (f"export {name}={shlex.quote(value)}" for name, value in variables.items())
    # The official image has the program in its root directory.
    lines.append(f"PATH=$PATH:/ {shlex.join(lego)} run </dev/null")
    return "".join(f"{line}\n" for line in lines)


def _shown(line: str, settings: DnsSettings) -> str:
    """Return a line of lego without its time, and without the values that providers may quote."""
    by_length = sorted(settings.variables.items(), key=lambda item: -len(item[1]))
    for name, value in by_length:
        if len(value) >= _MIN_SECRET_CHARS:
            for form in (value, quote(value, safe=""), quote_plus(value), json.dumps(value)[1:-1]):
                line = line.replace(form, f"${name}")
    return re.sub(r"^[\d/]+ [\d:]+ ", "", line).strip()
