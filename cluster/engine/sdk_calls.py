"""Runs calls of the docker SDK in a few threads, in the API version of the engine that runs now.

`engine` makes its calls on containers, networks and images through it.  The SDK blocks, so streams
are left to `client`, which also knows the version.
"""

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import docker
import requests
from docker.errors import APIError, DockerException

from cluster.engine.client import EngineClient
from cluster.engine.errors import response_error, unreachable
from cluster.errors import ClusterError, Unavailable

THREADS: Final = 8
CALL_TIMEOUT_S: Final = 120.0  # on a busy engine a start may wait long for its turn
CANCEL_GRACE_S: Final = 5.0
_KEPT_CONNECTIONS: Final = 2  # of each client, which would keep one for each of its last 25 URLs
_BAD_REQUEST: Final = 400


class SdkCalls:
    """The threads, and clients of the SDK; each serves one call at a time."""

    def __init__(self, client: EngineClient) -> None:
        """Call the engine of `client`; threads start with the calls."""
        self._client = client
        self._pool = ThreadPoolExecutor(THREADS, thread_name_prefix="engine")
        self._idle: list[docker.APIClient] = []
        self._is_closed = False

    def close(self) -> None:
        """Drop calls that have not begun, and close the idle connections."""
        self._is_closed = True
        self._pool.shutdown(wait=False, cancel_futures=True)
        while self._idle:
            self._idle.pop().close()

    async def call[T](self, work: Callable[[docker.APIClient], T]) -> T:
        """Run `work` in a thread and return its result.

        If the caller is cancelled, a call on its way has `CANCEL_GRACE_S` to complete, so that its
        effect is known.

        Raises:
            Unavailable: the engine cannot be reached, or was replaced by another release.
            ClusterError: the engine refused the call; the message says why.
        """
        running = await self._client.running(CALL_TIMEOUT_S)
        future = asyncio.get_running_loop().run_in_executor(
            self._pool, self._run, work, str(running.newest)
        )
        future.add_done_callback(_retrieve_error)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            await asyncio.wait({future}, timeout=CANCEL_GRACE_S)
            raise

    def _run[T](self, work: Callable[[docker.APIClient], T], version: str) -> T:
        try:
            sdk = self._sdk_client(version)
            try:
                return work(sdk)
            finally:
                if self._is_closed:
                    sdk.close()
                else:
                    self._idle.append(sdk)
        except APIError as error:
            raise self._refusal(error, version) from error
        except (requests.exceptions.RequestException, DockerException, OSError) as error:
            raise unreachable(str(self._client.socket), _root_cause(error)) from error

    def _sdk_client(self, version: str) -> docker.APIClient:
        with contextlib.suppress(IndexError):  # other threads take idle clients too
            while True:
                idle = self._idle.pop()
                if idle.api_version == version:
                    return idle
                idle.close()
        made = docker.APIClient(
            base_url=f"unix://{self._client.socket}",
            version=version,
            timeout=int(CALL_TIMEOUT_S),
            num_pools=_KEPT_CONNECTIONS,
        )
        made.trust_env = False  # a unix socket needs no look-up of proxies and netrc
        return made

    def _refusal(self, error: APIError, version: str) -> ClusterError:
        response = error.response
        assert response is not None
        newest = response.headers.get("Api-Version", "")
        if response.status_code == _BAD_REQUEST and newest not in {"", version}:
            self._client.notice_version(newest)
            return Unavailable(f"the engine was replaced by one with API {newest}")
        return response_error(response.status_code, response.content)


def _root_cause(error: BaseException) -> BaseException:
    """Return the innermost error: the outer ones only repeat it with addresses of objects."""
    while (inner := error.__cause__ or error.__context__) is not None:
        error = inner
    return error


def _retrieve_error[T](future: asyncio.Future[T]) -> None:
    """Keep asyncio from logging the error of a call whose caller was cancelled."""
    if not future.cancelled():
        future.exception()
