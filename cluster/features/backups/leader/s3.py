"""Lists, reads and writes the files of a repository in an S3 bucket, for `repository_files`.

Requests are signed with AWS Signature Version 4.
"""

import asyncio
import hashlib
import hmac
import io
import time
from base64 import b64encode
from http import HTTPStatus
from typing import Final
from urllib.parse import quote, urlencode
from xml.etree import ElementTree as ET

import aiohttp
from yarl import URL

from cluster.model.volumes.offsite import Destination
from cluster.system.outside_tls import client_context

_RETRY_AFTER_S: Final = (0, 1, 3, 9)  # the pause before each attempt of a request


class Bucket:
    """The `RepositoryFiles` at an ``s3:`` destination."""

    def __init__(self, repository: Destination, session: aiohttp.ClientSession) -> None:
        """Send nothing yet; `find_region` comes first."""
        address = repository.url.removeprefix("s3:") + repository.below
        url = URL(address if "://" in address else f"https://{address}")
        bucket = url.parts[1]
        self._url = url.with_path(bucket)
        self._prefix = "/".join(url.parts[2:])
        if str(url.host).endswith(".aliyuncs.com"):  # it takes no bucket in the path
            self._url = url.origin().with_host(f"{bucket}.{url.host}")
        self._credentials = repository.credentials
        self._session = session
        self._region = self._credentials.get("AWS_DEFAULT_REGION", "us-east-1")
        authority = self._credentials.get("CA_CERT", "").encode("ascii", "ignore").decode()
        self._tls = client_context(authority)

    async def find_region(self) -> None:
        """Ask for the bucket's region unless it was given, as restic does."""
        if "AWS_DEFAULT_REGION" not in self._credentials:
            response, body = await self._send("GET", "", {"location": ""}, b"")
            element = "." if response.ok else "{*}Region"  # an error may name the region too
            named = _xml(body).findtext(element, "").strip()
            region = named or response.headers.get("x-amz-bucket-region", self._region)
            self._region = "eu-west-1" if region == "EU" else region
        host = str(self._url.host)
        if host.startswith("s3") and host.endswith(".amazonaws.com"):
            self._url = self._url.with_host(f"s3.dualstack.{self._region}.amazonaws.com")

    async def sizes(self, directory: str) -> dict[str, int]:
        """Return the sizes of the files in a directory, by name."""
        query = {"list-type": "2", "prefix": f"{self._prefix}/{directory}/"}
        found = {}
        while True:
            page = _xml(await self._request("GET", "", query))
            for entry in page.iterfind("{*}Contents"):
                name = entry.findtext("{*}Key", "").rpartition("/")[2]
                found[name] = int(entry.findtext("{*}Size", "0"))
            if not (token := page.findtext("{*}NextContinuationToken")):
                return found
            query["continuation-token"] = token

    async def read(self, path: str) -> bytes:
        """Return a file."""
        return await self._request("GET", f"{self._prefix}/{path}", {})

    async def write(self, path: str, data: bytes) -> None:
        """Store a file."""
        await self._request("PUT", f"{self._prefix}/{path}", {}, data)

    async def _request(
        self, verb: str, key: str, query: dict[str, str], data: bytes = b""
    ) -> bytes:
        """Return the body of the response; raise `OSError` if all attempts fail."""
        why = ""
        for wait_s in _RETRY_AFTER_S:
            await asyncio.sleep(wait_s)
            try:
                response, body = await self._send(verb, key, query, data)
            except aiohttp.ClientError as error:
                why = str(error)
                continue
            if response.status == HTTPStatus.OK:
                return body
            why = _xml(body).findtext("{*}Message") or f"HTTP status {response.status}"
        raise OSError(why)

    async def _send(
        self, verb: str, key: str, query: dict[str, str], data: bytes
    ) -> tuple[aiohttp.ClientResponse, bytes]:
        """Sign and send one request; return the response with its body."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        path = quote(f"{self._url.path.rstrip('/')}/{key}")
        query_text = urlencode(sorted(query.items()), quote_via=quote)
        digest = (await asyncio.to_thread(hashlib.sha256, data)).hexdigest()
        md5 = await asyncio.to_thread(hashlib.md5, data, usedforsecurity=False)
        headers = {  # sorted, as they are signed
            "content-md5": b64encode(md5.digest()).decode(),  # buckets with Object Lock need it
            "host": str(self._url.host_port_subcomponent),
            "x-amz-content-sha256": digest,
            "x-amz-date": now,
        }
        headers["authorization"] = self._authorization(verb, path, query_text, headers)
        url = URL(f"{self._url.origin()}{path}?{query_text}", encoded=True)
        body = io.BytesIO(data) if data else None
        async with self._session.request(
            verb,
            url,
            headers=headers,
            data=body,
            ssl=self._tls,
            proxy=self._credentials.get("PROXY"),
            allow_redirects=False,
        ) as response:
            return response, await response.read()

    def _authorization(self, verb: str, path: str, query: str, headers: dict[str, str]) -> str:
        """Return the header that signs a request with all its `headers`, which must be sorted."""
        now = headers["x-amz-date"]
        day = now.partition("T")[0]
        scope = f"{day}/{self._region}/s3/aws4_request"
        names = ";".join(headers)
        header_lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        body_digest = headers["x-amz-content-sha256"]
        canonical_request = f"{verb}\n{path}\n{query}\n{header_lines}\n{names}\n{body_digest}"
        request_digest = hashlib.sha256(canonical_request.encode()).hexdigest()
        signed_text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{request_digest}"

        key = f"AWS4{self._credentials['AWS_SECRET_ACCESS_KEY']}".encode()
        for part in scope.split("/"):
            key = hmac.digest(key, part.encode(), "sha256")
        signature = hmac.digest(key, signed_text.encode(), "sha256")
        return (
            f"AWS4-HMAC-SHA256 Credential={self._credentials['AWS_ACCESS_KEY_ID']}/{scope},"
            f" SignedHeaders={names}, Signature={signature.hex()}"
        )


def _xml(body: bytes) -> ET.Element:
    try:
        return ET.fromstring(body)  # noqa: S314 - expat limits entities, and loads no external ones
    except ET.ParseError:  # such as the error page of a proxy
        return ET.Element("none")
