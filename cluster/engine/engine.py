"""The operations of a node on its local Docker Engine: containers, networks, images and streams.

`cluster.executor` runs tasks with it.  Calls go through the low-level client of the docker SDK
(`sdk_calls`), which sends no requests of its own, so a task takes only a few.
Events, logs and pulls are streams of the asynchronous `client`: cancelling one closes it.
"""

import asyncio
import io
import posixpath
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from datetime import datetime
from http import HTTPStatus
from pathlib import Path
from typing import Final
from urllib.parse import quote, urlencode

import docker
import msgspec
from docker.auth import encode_header
from docker.types import IPAMConfig
from docker.utils import parse_repository_tag

from cluster.engine.api_version import ApiVersion
from cluster.engine.client import EngineClient, RunningEngine, lines_of
from cluster.engine.disk_usage import read_usage, usage_path
from cluster.engine.errors import EngineFailure, response_error
from cluster.engine.exchange import upgraded_exchange
from cluster.engine.freezes import freezes
from cluster.engine.log_reader import LogReader
from cluster.engine.sdk_calls import CALL_TIMEOUT_S, SdkCalls
from cluster.errors import ClusterError, FailedPrecondition, InvalidArgument, NotFound, Unavailable
from cluster.model.ids import TaskId
from cluster.model.images.image_origin import ImageOrigin, OriginSource, image_origin, origin_source
from cluster.model.images.registry_login import decode_registry_auth
from cluster.model.messages.logs import ALL_LINES, LogLine, LogOptions
from cluster.model.spec_struct import Json
from cluster.model.units import SECOND_NS
from cluster.runtime.log import log
from cluster.runtime.shared_calls import SharedCalls
from stack.engine_api.log_frames import STDOUT, split_frames

_OK: Final = 200
_KEPT_OUTPUT_BYTES: Final = 16 * 1024
_READ_FILE_BYTES: Final = 256 * 1024
_MOST_LINKS: Final = 8
_CONFIG_READER: Final = "stackyard-image-config"  # one name, so that crashes leave one at most
_STOPPING_S: Final = 3.0  # systemd's socket accepts connections for an engine that has closed it

_CACHE_TIMEOUT_S: Final = 600.0  # engines before 23 add up all volumes to list their build cache
_CACHE_ENTRIES_PER_CALL: Final = 200

PULLS: Final = 3
"""Image pulls at a time."""


class Engine:
    """The Docker Engine behind a unix socket; an async context manager.

    Every method raises `Unavailable` when the engine cannot be reached or is restarting, and
    another `ClusterError` with the engine's message when it refuses.
    """

    def __init__(self, socket_path: Path) -> None:
        """Use the engine at `socket_path`; nothing is sent yet.

        Raises:
            InvalidArgument: the path is relative, or a URL.
        """
        if not socket_path.is_absolute():
            raise InvalidArgument(
                f"engine {str(socket_path)!r}: must be unix:// and a socket's path"
            )
        self.socket = socket_path
        self.removed_volumes: set[str] = set()  # by `remove_volume`, until their events were seen
        self._client = EngineClient(socket_path)
        self._sdk = SdkCalls(self._client)
        self._pulls = asyncio.Semaphore(PULLS)
        self._last_info: tuple[RunningEngine, Json] | None = None
        self._reading_config = asyncio.Lock()
        self._image_configs: SharedCalls[Json] = SharedCalls()
        self._ended_pulls = 0
        # Features add what must be done before any container is removed; each gets its ID or name.
        self.before_removal: list[Callable[[str], Awaitable[None]]] = []

    async def __aenter__(self) -> Engine:
        await self._client.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._sdk.close()
        await self._client.__aexit__()

    async def running(self) -> RunningEngine:
        """Return the engine that runs now, with its API version."""
        return await self._client.running(CALL_TIMEOUT_S)

    async def ping(self, timeout_s: float) -> None:
        """Return if the engine answers at all, or raise `Unavailable`."""
        await self._client.request("GET", "/_ping", timeout_s=timeout_s)

    async def info(self, timeout_s: float = CALL_TIMEOUT_S) -> Json:
        """Return ``/info``; every node requests it once a minute, so without the SDK.

        Raises:
            Unavailable: the engine cannot be reached, or does not respond in time.
        """
        running = await self._client.running(timeout_s)
        response = await self._client.request("GET", "/info", timeout_s=timeout_s)
        if response.status != _OK:
            raise response_error(response.status, response.body)
        info: Json = response.json()
        self._last_info = running, info
        return info

    async def root_directory(self) -> Path:
        """Return the directory in which the engine keeps its data."""
        _, info = await self._info_of_this_run()
        return Path(info["DockerRootDir"])

    async def _info_of_this_run(self) -> tuple[RunningEngine, Json]:
        """Return the engine and its last ``/info``, as each new one makes it run three programs."""
        if self._last_info is None or self._last_info[0].has_ended():
            await self.info()
        assert self._last_info is not None
        return self._last_info

    # ---- containers

    async def create(self, name: str, payload: Json, api_version: ApiVersion) -> str:
        """Create a container and return its ID.

        An engine with an older `api_version` than that of the payload would drop parts.

        Settings that the engine cannot apply, such as a limit that its kernel lacks, are logged.

        Raises:
            NotFound: the engine does not have the image.
            FailedPrecondition: the name is taken.
            Unavailable: the engine has another version by now: make the payload again.
        """

        def work(sdk: docker.APIClient) -> Json:
            if sdk.api_version != str(api_version):
                raise Unavailable(f"the engine has just changed to API {sdk.api_version}")
            created: Json = sdk.create_container_from_config(payload, name)  # type: ignore[no-untyped-call]
            return created

        created = await self._sdk.call(work)
        for warning in created.get("Warnings") or ():
            log.warning("the engine does not apply a setting", container=name, warning=warning)
        return str(created["Id"])

    async def start(self, container_id: str) -> None:
        """Start a container; nothing happens if it runs already."""
        await self._sdk.call(lambda sdk: sdk.start(container_id))

    async def inspect(self, container: str) -> Json:
        """Return ``/containers/ID/json`` of a container, given its ID or name."""
        found: Json = await self._sdk.call(lambda sdk: sdk.inspect_container(container))
        return found

    async def has_stopped_since(self, container_id: str) -> bool:
        """Whether the engine is stopping, or was started after a container had ended.

        An engine closes its socket before it stops the containers. It makes its default network
        anew at each start, unless containers have outlived it (``live-restore``).
        """
        try:
            bridge = await self._client.request("GET", "/networks/bridge", timeout_s=_STOPPING_S)
            state = (await self.inspect(container_id))["State"]
            ended = datetime.fromisoformat(state["FinishedAt"])
        except ClusterError as error:
            return isinstance(error, Unavailable)
        return bridge.status == _OK and ended < datetime.fromisoformat(bridge.json()["Created"])

    async def kill(self, container_id: str, signal: str) -> None:
        """Send a signal to the container's first process."""
        await self._sdk.call(lambda sdk: sdk.kill(container_id, signal))

    async def execute(
        self,
        container: str,
        payload: Json,
        stdin: AsyncIterator[bytes] | None = None,
        *,
        write: Callable[[bytes], Awaitable[None]] | None = None,
        on_created: Callable[[str], None] = lambda _: None,
    ) -> tuple[int, bytes]:
        """Run a command in a container; return its exit code and the end of its output.

        `payload` is the body of ``POST /containers/ID/exec``, with the output attached. If `write`
        is given, it gets the standard output, and the result has only the standard error.

        The command goes on if the caller is cancelled. `on_created` gets its ID, for `exec_pid`.

        Raises:
            FailedPrecondition: the container does not run.
        """
        path = f"/containers/{quote(container, safe='')}/exec"
        content = payload if stdin is None else {**payload, "AttachStdin": True}
        created = await self._client.request("POST", path, content=content)
        if created.status >= HTTPStatus.BAD_REQUEST:
            raise response_error(created.status, created.body)
        exec_id = created.json()["Id"]
        on_created(exec_id)
        await freezes.admit_command(self._client, exec_id, limit_s=None)
        path = f"/exec/{exec_id}"
        output = b""
        headers = {"Content-Type": "application/json"}
        body = msgspec.json.encode({"Detach": False, "Tty": False})
        start = ("POST", f"{path}/start")
        rest = b""
        async with AsyncExitStack() as stack:
            if stdin is None:
                opening = self._client.chunks(*start, headers=headers, body=body)
                sent = await stack.enter_async_context(opening)
            else:
                upgrade = [*headers.items(), ("Upgrade", "tcp")]
                both = upgraded_exchange(
                    self._client, *start, headers=upgrade, body=body, sent=stdin
                )
                sent = (await stack.enter_async_context(both)).chunks()
            async for chunk in sent:
                frames, rest = split_frames(rest + chunk)
                if write is not None:
                    await write(b"".join(data for stream, data in frames if stream == STDOUT))
                    frames = [(stream, data) for stream, data in frames if stream != STDOUT]
                output = (output + b"".join(data for _, data in frames))[-_KEPT_OUTPUT_BYTES:]
        inspected = (await self._client.request("GET", f"{path}/json")).json()
        if inspected.get("Running") or inspected.get("ExitCode") is None:
            raise Unavailable("the engine does not know how a command ended")
        return int(inspected["ExitCode"]), output

    async def exec_pid(self, exec_id: str) -> int:
        """Return the process ID of a command of `execute`, 0 if it has not started."""
        response = await self._client.request("GET", f"/exec/{exec_id}/json")
        return int(response.json().get("Pid") or 0)

    async def read_file(self, container: str, path: str) -> tuple[tarfile.TarInfo, bytes] | None:
        """Return the header and the beginning of what a container has at a path, after links."""
        for _ in range(_MOST_LINKS):
            url = f"/containers/{container}/archive?{urlencode({'path': path})}"
            data = b""
            try:
                async with self._client.chunks("GET", url) as chunks:
                    async for chunk in chunks:
                        data += chunk
                        if len(data) > _READ_FILE_BYTES:
                            break
                with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
                    first = archive.next()
            except NotFound, EngineFailure, tarfile.TarError:  # as for a path below a file
                return None
            if first is None:
                return None
            if not first.issym():
                return first, data[first.offset_data : first.offset_data + first.size]
            path = posixpath.join(posixpath.dirname(path), first.linkname)
        return None

    async def add_to_layer(self, container_id: str, entry: tarfile.TarInfo) -> None:
        """Create a link or an empty file in a container's own layer."""
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as archive:
            archive.addfile(entry)
        await self._sdk.call(lambda sdk: sdk.put_archive(container_id, "/", packed.getvalue()))

    async def changed_paths(self, container_id: str) -> set[str]:
        """Return the paths at which a container's own layer differs from its image."""
        changes = await self._sdk.call(lambda sdk: sdk.diff(container_id))
        return {change["Path"] for change in changes or ()}

    def export(self, container_id: str) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Open a tar archive of a container's files, without those of its mounts."""
        return self._client.chunks("GET", f"/containers/{container_id}/export")

    async def remove(self, container: str) -> None:
        """Remove a container, running or not, and its anonymous volumes."""
        await self._announce_removal(container)
        await self._sdk.call(lambda sdk: sdk.remove_container(container, v=True, force=True))

    async def remove_ended(self, container: str) -> None:
        """Remove a container unless it runs; all its volumes stay."""
        await self._announce_removal(container)
        await self._sdk.call(lambda sdk: sdk.remove_container(container))

    async def _announce_removal(self, container: str) -> None:
        for prepare in self.before_removal:
            await prepare(container)

    async def list_containers(self, filters: Mapping[str, Sequence[str]]) -> list[Json]:
        """Return all matching containers, stopped ones too."""
        found: list[Json] = await self._sdk.call(
            lambda sdk: sdk.containers(all=True, filters=dict(filters))
        )
        return found

    # ---- networks

    async def list_networks(self, filters: Mapping[str, Sequence[str]]) -> list[Json]:
        """Return the matching networks."""
        found: list[Json] = await self._sdk.call(lambda sdk: sdk.networks(filters=dict(filters)))
        return found

    async def network_members(self, network: str) -> Json:
        """Return a network's endpoints, by the ID of their container."""
        found: Json = await self._sdk.call(lambda sdk: sdk.inspect_network(network)["Containers"])
        return found

    async def create_network(self, payload: Json) -> str:
        """Create a network as ``POST /networks/create`` describes it, and return its ID."""
        created = await self._sdk.call(
            lambda sdk: sdk.create_network(
                payload["Name"],
                driver=payload["Driver"],
                options=payload["Options"],
                ipam=IPAMConfig(driver=payload["IPAM"]["Driver"]),
                check_duplicate=True,
                internal=payload["Internal"],
                labels=payload["Labels"],
            )
        )
        return str(created["Id"])

    async def reserve_network_name(self, name: str, labels: Mapping[str, str]) -> None:
        """Create a network that is only a configuration, which nothing joins and no prune takes."""
        body = {"Name": name, "ConfigOnly": True, "CheckDuplicate": True, "Labels": dict(labels)}
        # The SDK has no argument for such a network.
        answer = await self._client.request("POST", "/networks/create", content=body)
        if answer.status != HTTPStatus.CREATED:
            raise response_error(answer.status, answer.body)

    async def remove_network(self, network: str) -> None:
        """Remove a network.

        Raises:
            PermissionDenied: it has containers.
        """
        await self._sdk.call(lambda sdk: sdk.remove_network(network))

    async def connect(self, network: str, container_id: str, settings: Json) -> None:
        """Connect a container to a further network."""
        links = [link.split(":") for link in settings.get("Links", ())]
        await self._sdk.call(
            lambda sdk: sdk.connect_container_to_network(
                container_id, network, links=links, driver_opt=settings.get("DriverOpts")
            )
        )

    async def disconnect(self, network: str, container_id: str) -> None:
        """Disconnect a container, running or not, from a network."""
        await self._sdk.call(
            lambda sdk: sdk.disconnect_container_from_network(container_id, network, force=True)
        )

    # ---- volumes

    async def list_volumes(self) -> list[Json]:
        """Return all volumes."""
        return await self._sdk.call(lambda sdk: sdk.volumes().get("Volumes") or [])

    async def unused_volumes(self) -> frozenset[str]:
        """Return the names of the volumes to which no container refers."""
        found = await self._sdk.call(lambda sdk: sdk.volumes({"dangling": True}))
        return frozenset(one["Name"] for one in found.get("Volumes") or ())

    async def volume(self, name: str) -> Json:
        """Return one volume."""
        return await self._sdk.call(lambda sdk: sdk.inspect_volume(name))

    async def create_volume(self, name: str, labels: Mapping[str, str]) -> None:
        """Create a volume with the local driver; nothing happens if it exists."""
        await self._sdk.call(lambda sdk: sdk.create_volume(name, "local", labels=dict(labels)))

    async def remove_volume(self, name: str) -> None:
        """Remove a volume.

        Raises:
            FailedPrecondition: a container has it.
        """
        self.removed_volumes.add(name)  # first, as the event may come before the answer
        try:
            await self._sdk.call(lambda sdk: sdk.remove_volume(name))
        except ClusterError:
            self.removed_volumes.discard(name)
            raise

    # ---- images

    async def image_origin(self, image: str) -> ImageOrigin | None:
        """Return where an image comes from, None if the engine does not have it."""
        try:
            inspected = await self._sdk.call(lambda sdk: sdk.inspect_image(image))  # type: ignore[no-untyped-call]
        except NotFound:
            return None
        return image_origin(inspected, await self.origin_source())

    async def image_volumes(self, image: str) -> list[str]:
        """Return the paths of an image's ``VOLUME`` lines; raises as `image_config`."""
        return list((await self.image_config(image)).get("Volumes") or ())

    async def image_config(self, image: str) -> Json:
        """Return the settings that an image gives its containers; callers must not change them.

        Tasks that ask at the same time share one inspection, as it is slow with containerd's store.
        None shares one that began before a pull ended, since the name may have another image now.

        Raises:
            NotFound: the engine does not have the image.
        """
        key = (image, self._ended_pulls)
        return await self._image_configs.call(key, lambda: self._read_image_config(image))

    async def _read_image_config(self, image: str) -> Json:
        inspected = await self._sdk.call(lambda sdk: sdk.inspect_image(image))  # type: ignore[no-untyped-call]
        if inspected.get("Os") == "":
            return await self._config_of_container(image)
        return dict(inspected.get("Config") or {})

    async def _config_of_container(self, image: str) -> Json:
        """Return an image's settings, except its command, from a container that never starts.

        The containerd store fetches no layer that it has unpacked before, even in another
        compression. It then runs the image, but shows neither its platform nor its settings.
        """
        payload = {"Image": image, "Cmd": ["none"], "HostConfig": {"NetworkMode": "none"}}
        async with self._reading_config:
            with suppress(NotFound):
                await self.remove(_CONFIG_READER)
            try:
                await self.create(_CONFIG_READER, payload, (await self.running()).newest)
                return {**(await self.inspect(_CONFIG_READER))["Config"], "Cmd": None}
            except FailedPrecondition as error:  # the engine is still at work for a cancelled task
                raise Unavailable(str(error)) from error
            finally:
                with suppress(ClusterError):
                    await self.remove(_CONFIG_READER)

    async def image_creation(self, image: str) -> str:
        """Return when an image was made, in RFC 3339; "" if it does not say."""
        inspected = await self._sdk.call(lambda sdk: sdk.inspect_image(image))  # type: ignore[no-untyped-call]
        return str(inspected.get("Created") or "")

    async def origin_source(self) -> OriginSource:
        """Return how the engine tells where images come from."""
        running, info = await self._info_of_this_run()
        return origin_source(info, running.newest)

    async def list_images(self) -> list[Json]:
        """Return all images but intermediate ones."""
        found: list[Json] = await self._sdk.call(lambda sdk: sdk.images())
        return found

    async def remove_image(self, name: str) -> None:
        """Remove a name of an image, and the image with its last one.

        Raises:
            FailedPrecondition: a container has it.
        """
        await self._sdk.call(lambda sdk: sdk.remove_image(name))

    async def remove_unfinished_pulls(self) -> None:
        """Remove the layers that containerd's store keeps for hours after a pull was broken off.

        Any prune of images removes them, so this one uses a filter that matches no image.
        """
        none = {"label": "com.stackyard.no-image"}
        await self._sdk.call(lambda sdk: sdk.prune_images(none))  # type: ignore[no-untyped-call]

    async def list_build_cache(self) -> list[Json]:
        """Return the entries of BuildKit's cache."""
        usage = await self._request_about_cache("GET", usage_path("build-cache"))
        return read_usage(usage).build_cache

    async def remove_build_cache(self, entry_ids: Sequence[str]) -> set[str]:
        """Remove those of some entries that no build and no other entry uses; return their IDs."""
        removed: set[str] = set()
        for first in range(0, len(entry_ids), _CACHE_ENTRIES_PER_CALL):
            # The filter takes only one value, which is a regular expression.
            pattern = "|".join(entry_ids[first : first + _CACHE_ENTRIES_PER_CALL])
            query = urlencode({"all": "true", "filters": msgspec.json.encode({"id": [pattern]})})
            pruned = await self._request_about_cache("POST", f"/build/prune?{query}")
            removed.update(pruned.get("CachesDeleted") or ())
        return removed

    async def _request_about_cache(self, method: str, path: str) -> Json:
        response = await self._client.request(method, path, timeout_s=_CACHE_TIMEOUT_S)
        if response.status != _OK:
            raise response_error(response.status, response.body)
        content: Json = response.json()
        return content

    async def pull(self, image: str, encoded_auth: str | None = None) -> None:
        """Pull an image; if the caller is cancelled, the engine stops pulling.

        Without `encoded_auth`, as in ``X-Registry-Auth``, the engine pulls anonymously, whatever
        logins the user of this process has.

        Raises:
            ClusterError: the registry's message.
        """
        auth = decode_registry_auth(encoded_auth or "")
        name, tag = parse_repository_tag(image)
        path = "/images/create?" + urlencode({"fromImage": name, "tag": tag or "latest"})
        headers = {"X-Registry-Auth": encode_header(auth).decode()}
        async with self._pulls:
            await self.running()  # with the long timeout of calls, as a busy engine answers late
            async with self._client.chunks("POST", path, headers=headers) as chunks:
                async for line in lines_of(chunks):
                    if failure := _pull_failure(_decoded(line)):
                        raise EngineFailure(failure)
        self._ended_pulls += 1

    # ---- streams

    @asynccontextmanager
    async def events(
        self, filters: Mapping[str, Sequence[str]]
    ) -> AsyncIterator[AsyncIterator[Json]]:
        """Subscribe to events, filtered as by ``GET /events``; the iterator has all from then on.

        Raises:
            Unavailable: from the iterator too: the engine ended the stream.
        """
        query = urlencode({"filters": msgspec.json.encode(filters)})
        async with self._client.chunks("GET", f"/events?{query}") as chunks:
            yield _events(chunks)

    async def past_events(self, since_s: float) -> list[Json]:
        """Return the events since a Unix time; an engine remembers only its latest 256."""
        # The engine holds the response open until its own clock has reached the end of the period.
        now_s = datetime.fromisoformat((await self.info())["SystemTime"]).timestamp()
        query = urlencode({"since": f"{min(since_s, now_s):.6f}", "until": f"{now_s:.6f}"})
        response = await self._client.request("GET", f"/events?{query}", timeout_s=CALL_TIMEOUT_S)
        if response.status != _OK:
            raise response_error(response.status, response.body)
        return [_decoded(line) for line in response.body.splitlines()]

    async def read_log(
        self, container: str, task_id: TaskId, options: LogOptions, *, has_terminal: bool
    ) -> AsyncGenerator[list[LogLine]]:
        """Iterate over a container's log, as many lines at a time as have arrived.

        The lines carry the ID of the task. The log of a container with a terminal is not framed.

        Raises:
            NotFound: there is no such container.
            Unimplemented: its log driver does not support reading.
        """
        path = f"/containers/{quote(container, safe='')}/logs?{_log_query(options)}"
        reader = LogReader(task_id, has_terminal=has_terminal, has_details=options.has_details)
        async with self._client.chunks("GET", path) as chunks:
            async for chunk in chunks:
                for lines in reader.batches(chunk):
                    yield lines
        if lines := list(reader.rest()):
            yield lines


async def _events(chunks: AsyncIterator[bytes]) -> AsyncIterator[Json]:
    async for line in lines_of(chunks):
        yield _decoded(line)
    raise Unavailable("the local Docker Engine ended its event stream")


def _decoded(line: bytes) -> Json:
    with Unavailable.wraps("the local Docker Engine sent invalid JSON", msgspec.DecodeError):
        return msgspec.json.decode(line, type=Json)


def _pull_failure(progress: Json) -> str:
    """Return why a pull failed, "" if this line does not report a failure."""
    if "errorDetail" not in progress and "error" not in progress:
        return ""
    detail = progress.get("errorDetail") or {}
    return str(detail.get("message") or progress.get("error") or "the engine gives no reason")


def _log_query(options: LogOptions) -> str:
    seconds, nanos = divmod(options.since, SECOND_NS)
    tail = "all" if options.tail == ALL_LINES else options.tail
    return (
        f"stdout={int(options.has_stdout)}&stderr={int(options.has_stderr)}"
        f"&follow={int(options.is_followed)}&timestamps=1&tail={tail}"
        + ("&details=1" if options.has_details else "")
        + (f"&since={seconds}.{nanos:09d}" if options.since else "")
    )
