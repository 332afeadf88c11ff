"""Calls an HTTPS server as alerts, off-site backups and `--store-images` do, and prints the paths.

This is a program for the Python of a package. Its directory has cert.pem, key.pem and root.pem.
"""

import asyncio
import ssl
from pathlib import Path

import aiohttp
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.features.alerts.leader import send
from cluster.features.backups.leader.s3 import Bucket
from cluster.model.cluster import AlertReceiver
from cluster.model.volumes.offsite import Destination
from stack.features.registry.download import Repository


async def answer(request):
    print(request.path)
    return web.Response()


async def main(root):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("cert.pem", "key.pem")
    server = RawTestServer(answer)
    await server.start_server(ssl=tls)
    host = f"127.0.0.1:{server.port}"

    error = await send(AlertReceiver(url=f"https://{host}/alert", kind="heartbeat"), {})
    assert not error, error

    given = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "CA_CERT": root}
    there = Destination(url=f"s3:https://{host}/bucket/top", password="", credentials=given)
    async with aiohttp.ClientSession() as session:
        await Bucket(there, session).read("config")

    response = await asyncio.to_thread(Repository(f"{host}/app:1").open, "manifests/1")
    response.close()
    await server.close()


if __name__ == "__main__":
    asyncio.run(main(Path("root.pem").read_text()))
