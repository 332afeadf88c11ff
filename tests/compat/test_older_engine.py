"""Docker's client works with an engine whose API is older than the one that the manager offers."""

import re

import aiohttp
import pytest

from tests.compat.conftest import IMAGE, DockerCli

pytestmark = pytest.mark.integration

OLDEST_OF_CLIENT_29 = (1, 44)
MAC = "02:42:ac:11:00:99"


async def test_current_clients_are_offered_a_supported_version(docker: DockerCli) -> None:
    connector = aiohttp.UnixConnector(str(docker.socket))
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.head("http://d/_ping") as answer,
    ):
        version = answer.headers["Api-Version"]
    assert tuple(map(int, version.split("."))) >= OLDEST_OF_CLIENT_29
    assert version in await docker("version", "--format", "{{.Server.APIVersion}}")


async def test_named_volumes_are_pruned_only_with_all(docker: DockerCli) -> None:
    await docker("volume", "create", "--label", "of=test", "keep-me")
    unnamed = (await docker("volume", "create", "--label", "of=test")).strip()
    used = (await docker("create", "--volume", "/data", IMAGE, "true")).strip()
    in_use = (await docker("inspect", "--format", "{{(index .Mounts 0).Name}}", used)).strip()
    try:
        asked = ("volume", "prune", "--force", "--filter")
        assert unnamed not in await docker(*asked, "label=of=other")
        said = await docker(*asked, "label=of=test")
        assert unnamed in said
        assert "keep-me" not in said
        await docker("volume", "prune", "--force")
        left = (await docker("volume", "ls", "--quiet")).split()
        assert {"keep-me", in_use} <= set(left)
        assert unnamed not in left
        assert "keep-me" in await docker("volume", "prune", "--force", "--all")
        assert (await docker("volume", "ls", "--quiet")).split() == [in_use]
    finally:
        await docker("rm", "--volumes", used)
        await docker("volume", "rm", "--force", "keep-me")


async def test_a_container_has_the_requested_address(docker: DockerCli) -> None:
    command = ("run", "--rm", "--mac-address", MAC, IMAGE)
    assert (await docker(*command, "cat", "/sys/class/net/eth0/address")).strip() == MAC


async def test_a_network_name_is_unique(docker: DockerCli) -> None:
    await docker("network", "create", "once")
    try:
        assert "already exists" in await docker("network", "create", "once", rc=1)
    finally:
        await docker("network", "rm", "once")


async def test_unsupported_settings_are_rejected_by_name(docker: DockerCli) -> None:
    command = ("create", "--name", "noted", "--annotation", "a=b", IMAGE, "true")
    code, _, err = await docker.run(*command)
    if code:
        assert re.search(r"HostConfig\.Annotations: needs an engine with API version 1\.43", err)
    else:
        shown = await docker("inspect", "--format", "{{.HostConfig.Annotations.a}}", "noted")
        await docker("rm", "noted")
        assert shown.strip() == "b"


async def test_a_container_can_be_created_in_several_networks(docker: DockerCli) -> None:
    """Clients name all of them at once since 1.44; engines before that take one."""
    await docker("network", "create", "front")
    await docker("network", "create", "back")
    try:
        wanted = ("--network", "name=front,alias=a", "--network", "name=back,alias=b")
        await docker("create", "--name", "both", *wanted, IMAGE, "sleep", "60")
        shape = "{{range $name, $_ := .NetworkSettings.Networks}}{{$name}} {{end}}"
        assert (await docker("inspect", "--format", shape, "both")).split() == ["back", "front"]
        await docker("start", "both")
        listed = await docker("exec", "both", "ls", "/sys/class/net")
        assert {"eth0", "eth1"} <= set(listed.split())
        missing = ("--network", "front", "--network", "nowhere")
        code, _, err = await docker.run("create", "--name", "half", *missing, IMAGE, "true")
        if code:  # newer engines report it at the start
            assert "nowhere not found" in err
            assert "half" not in await docker("ps", "--all", "--format", "{{.Names}}")
    finally:
        await docker("rm", "--force", "both", "half")
        await docker("network", "rm", "front", "back")
