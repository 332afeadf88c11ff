"""Who may use the images in the recorded states, whose records may lack stamps and stacks."""

import json
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cluster.commands.images.image_choice import Purpose
from cluster.commands.images.image_scope import (
    choice_for,
    is_open_to,
    stacks_of_image,
    with_stacks_of_tokens,
)
from cluster.features.registry.storage.image_store import RECORDS_FILE, ImageStore
from cluster.model.ids import TokenId
from cluster.model.images.pushed_image import PushedImage
from cluster.model.meta import Meta
from cluster.model.token import DeployToken
from cluster.store.change import Created, Deleted
from cluster.store.state import ClusterState
from tests.support.manual_clock import ManualClock
from tests.support.recordings import MANAGER, recorded_state, releases_with, unpack

UNSTAMPED = ("0.2.0", "0.3.0", "0.4.0")


def token(name: str, *stacks: str) -> DeployToken:
    return DeployToken(id=TokenId(name), meta=Meta(), name=name, digest="", stacks=stacks)


STRANGER = token("stranger", "elsewhere")


def recorded_images(release: str, target: Path) -> Path:
    unpack(release, f"state-{MANAGER}.tar.xz", target, f"stackd/images/{RECORDS_FILE}")
    return target / "stackd/images"


def changed(state: ClusterState, *changes: Created | Deleted) -> ClusterState:
    return state.preview(changes, state.revision)


def users(state: ClusterState, image: PushedImage) -> set[str]:
    stacks = ("shop", "news", "elsewhere")
    return {
        one
        for one in stacks
        if choice_for(state, lambda _: [image], image.name, [one], Purpose(one))
    }


@pytest.mark.parametrize("release", releases_with("images.json"))
async def test_an_administrators_image_without_a_stamp_belongs_to_the_stack_in_its_name(
    release: str, tmp_path: Path
) -> None:
    directory = recorded_images(release, tmp_path)
    state = recorded_state(release)
    [image] = ImageStore(directory, ManualClock()).images
    assert not list(with_stacks_of_tokens(state, [image]))
    assert json.loads(msgspec.json.encode([image])) == json.loads(
        (directory / RECORDS_FILE).read_text()
    ), "other managers get it as it was stored"
    assert is_open_to(STRANGER, state, image)

    owner = token("owner", "own")  # the image is own/app:7
    state = changed(state, Created(owner))
    assert is_open_to(owner, state, image)
    assert is_open_to(STRANGER, state, image) == (release not in UNSTAMPED)
    assert users(state, image) == {"shop", "news", "elsewhere"}


@pytest.mark.parametrize("release", UNSTAMPED)
async def test_a_tokens_image_without_stacks_stays_with_the_stacks_of_that_token(
    release: str, tmp_path: Path
) -> None:
    directory = recorded_images(release, tmp_path)
    [record] = json.loads((directory / RECORDS_FILE).read_text())
    record |= {"author": "token ci", "name": "news-web:1"}  # the token is for the stack shop
    (directory / RECORDS_FILE).write_text(json.dumps([record]))
    news = token("news", "news")
    state = changed(recorded_state(release), Created(news))
    [ci] = state.tokens.find("name", "ci")
    store = ImageStore(directory, ManualClock())
    [before] = store.images

    await store.merge(with_stacks_of_tokens(state, store.images))
    [after] = ImageStore(directory, ManualClock()).images
    assert after == replace(before, stacks=("shop",))
    for image in (before, after):
        assert users(state, image) == {"shop"}
        assert [one for one in (ci, news, STRANGER) if is_open_to(one, state, image)] == [ci]

    without_token = changed(state, Deleted(ci))
    assert stacks_of_image(without_token, before) == ("news",)
    assert not list(with_stacks_of_tokens(without_token, [before])), "a guess is not recorded"
    assert users(without_token, after) == {"shop"}
    successor = token("ci", "elsewhere")
    assert not is_open_to(successor, changed(without_token, Created(successor)), after)
