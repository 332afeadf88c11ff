"""``--store-images``: the client copies from a registry with bearer tokens to a manager's API."""

import json
from types import SimpleNamespace

import pytest
from aiohttp import web

from cluster.model.placement import Platform
from stack.errors import StackError
from stack.features.registry import download
from tests.unit.cluster.features.registry.image_pipeline import (
    BLOBS,
    DIGEST,
    Pipeline,
    pipeline,
)
from tests.unit.cluster.features.registry.images import (
    digest_of,
    named,
)

__all__ = ["pipeline"]


async def test_only_the_architectures_of_nodes_are_copied_and_each_once(pipeline: Pipeline) -> None:
    assert await pipeline.store() == {"amd64", "unknown"}
    await pipeline.store()
    assert pipeline.served == []
    await pipeline.add_node(platform=Platform(architecture="aarch64", os="linux"))
    assert await pipeline.store() == {"arm64"}
    _, (listed,) = await pipeline.api("GET", "/stackyard/images")
    assert (listed["Digest"], listed["Author"]) == (DIGEST, "token ci")
    assert [one["Architecture"] for one in listed["Platforms"]] == ["amd64", "arm64"]


async def test_only_the_attestations_of_copied_images_are_copied(pipeline: Pipeline) -> None:
    assert await pipeline.store_attested() == {"amd64"}
    await pipeline.store_attested()
    assert pipeline.served == []
    await pipeline.add_node(platform=Platform(architecture="aarch64", os="linux"))
    assert await pipeline.store_attested() == {"arm64"}


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The waits between the attempts of downloads, which take no time."""
    pauses: list[float] = []
    monkeypatch.setattr(download, "time", SimpleNamespace(sleep=pauses.append))
    return pauses


def refusal(status: int, retry_after: str = "") -> web.Response:
    errors = [{"code": "NO", "message": "the registry's\nreason"}]
    return web.json_response(
        {"errors": errors}, status=status, headers={"Retry-After": retry_after}
    )


async def test_a_busy_registry_is_asked_again(pipeline: Pipeline, pauses: list[float]) -> None:
    pipeline.failures = {
        "token": [web.Response(status=503, text="<html>")],
        DIGEST: [refusal(429, "7"), refusal(500)],
        digest_of(b"amd64"): [refusal(502)],
    }
    assert await pipeline.store() == {"amd64", "unknown"}
    assert pauses == [7, 2, 1, 1]


@pytest.mark.parametrize(
    ("status", "retry_after", "repeats", "advice"),
    [
        (429, "", 5, "a higher limit"),
        (429, "21600", 0, "a higher limit"),
        (502, "", 5, "when the registry works"),
        (403, "", 0, "be logged in"),
        (404, "", 0, "push the image to its registry again"),
    ],
)
async def test_a_lasting_refusal_is_shown_with_the_reason_of_the_registry(
    pipeline: Pipeline,
    pauses: list[float],
    status: int,
    retry_after: str,
    repeats: int,
    advice: str,
) -> None:
    pipeline.failures[DIGEST] = [refusal(status, retry_after) for _ in range(9)]
    with pytest.raises(StackError, match=f"{status} .*: the registry's reason.*{advice}") as raised:
        await pipeline.store()
    assert len(pauses) == repeats
    assert "STACK_INSECURE_REGISTRIES" not in str(raised.value)


async def test_the_image_of_a_step_is_copied_with_an_identity_token(pipeline: Pipeline) -> None:
    pipeline.log_in(identitytoken="identity")
    assert await pipeline.store(as_step=True) == {"amd64", "unknown"}


async def test_the_tag_of_a_stored_image_still_leads_to_the_registry(pipeline: Pipeline) -> None:
    await pipeline.store()
    path = f"/distribution/{pipeline.host}/team/web:1/json?stack=shop"
    assert (await pipeline.api("GET", path))[0] == 503  # there is no engine to ask it
    assert "PushedBy" not in (await pipeline.api("GET", f"/stackyard/images/blobs/{DIGEST}"))[1]


async def test_a_layer_above_the_quota_is_refused_before_its_download(pipeline: Pipeline) -> None:
    huge = json.dumps({"config": {**named(b"amd64"), "size": 10**14}, "layers": []}).encode()
    pipeline.blobs[digest_of(huge)] = huge
    with pytest.raises(StackError, match=r"deploy token ci has [\d.]+ k?B of images"):
        await pipeline.store(digest_of(huge))
    assert pipeline.served == [digest_of(huge)]


@pytest.mark.parametrize(
    ("digest", "content", "problem"),
    [
        (DIGEST, b"{}", "the manifest does not have the digest"),
        (digest_of(b"amd64"), b"am", "closed the connection"),
        (digest_of(b"amd64"), b"wrong", "its content has the digest"),
    ],
)
async def test_a_failed_copy_leaves_no_image_and_can_be_repeated(
    pipeline: Pipeline, digest: str, content: bytes, problem: str
) -> None:
    pipeline.blobs[digest] = content
    with pytest.raises(StackError, match=problem):
        await pipeline.store()
    assert not (await pipeline.api("GET", f"/stackyard/images/blobs/{DIGEST}"))[1]["Complete"]
    pipeline.blobs = BLOBS
    assert "amd64" in await pipeline.store()


async def test_a_missing_login_and_missing_tls_are_explained(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    pipeline.log_in()
    with pytest.raises(StackError, match=r"team/web:1 .*401.* be logged in"):
        await pipeline.store()
    monkeypatch.delenv("STACK_INSECURE_REGISTRIES")
    with pytest.raises(StackError, match=r"SSL.* STACK_INSECURE_REGISTRIES"):
        await pipeline.store()
