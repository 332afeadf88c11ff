"""Which builds an image needs, in which order, and what is read from Dockerfiles for that."""

import json
from typing import Any

import pytest

from stack.compose.builds import Build
from stack.compose.loader import load
from stack.deploy.building.build import build_arguments
from stack.deploy.building.build_order import with_bases
from stack.deploy.building.dockerfile import read_dockerfile
from tests.unit.stack.compose.build_sources import source


def service(image: str, dockerfile: str = "FROM scratch", *needs: str, **build: Any) -> Any:
    return {
        "image": image,
        "build": {"dockerfile_inline": dockerfile, **build},
        "depends_on": list(needs),
    }


def built(services: dict[str, Any], *images: str) -> tuple[Build, ...]:
    builds = load(source(json.dumps({"services": services})), builds=True).builds
    return with_bases(builds, images or [one.image for one in builds])


def order(services: dict[str, Any], *images: str) -> list[str]:
    return [one.image for one in built(services, *images)]


def test_builds_follow_depends_on_also_through_services_without_a_build() -> None:
    services = {
        "app": service("app", "FROM example/base", "db"),
        "db": {"image": "postgres", "depends_on": ["base", "api"]},
        "api": service("api"),
        "base": service("example/base:latest", "FROM docker.io/library/lowest", "lowest"),
        "lowest": service("lowest"),
    }
    assert order(services) == ["api", "lowest", "example/base:latest", "app"]
    assert order(services, "app") == ["lowest", "example/base:latest", "app"]
    assert order(services, "api", "postgres") == ["api"]


def test_all_dependencies_are_built_for_a_dockerfile_that_cannot_be_read() -> None:
    app = {"image": "app", "build": "https://example.org/app.git", "depends_on": ["base"]}
    assert order({"app": app, "base": service("base")}, "app") == ["base", "app"]


def test_a_circle_of_shared_images_is_broken_where_no_dockerfile_needs_the_order() -> None:
    services = {
        "worker": service("app", "FROM scratch", "proxy"),
        "proxy": service("proxy", "FROM nginx\nCOPY --from=app /static /srv", "web"),
        "web": service("app"),
    }
    assert order(services) == order(dict(reversed(services.items()))) == ["app", "proxy"]


def test_a_context_comes_first_even_if_its_service_starts_later() -> None:
    services = {
        "base": service("base", "FROM scratch", "app"),
        "app": service("app", "FROM lower", additional_contexts={"lower": "service:base"}),
    }
    assert order(services) == ["base", "app"]


def test_a_base_is_taken_from_the_engine_and_another_dependency_changes_nothing() -> None:
    services = {
        "app": service("app", "FROM base", "base", pull=True),
        "job": service("job", "FROM python", "base", pull=True),
        "base": service("base"),
    }
    _, app, job = (set(build_arguments(one, has_buildx=True)) for one in built(services))
    assert app & {"--pull", "--builder=default"} == {"--builder=default"}
    assert job & {"--pull", "--builder=default"} == {"--pull"}


@pytest.mark.parametrize(
    ("text", "images", "runs"),
    [
        ("from a\ncopy --from=b /x /x", "a b", False),
        ("FROM a AS one\nRUN x\nFROM b\nCOPY --from=One /x /x", "a b", True),
        ("FROM a\nRUN x\nFROM b\nCOPY --from=0 /x /x", "a b", True),
        ("FROM a AS test\nRUN x\nFROM b", "a b", False),
        ("FROM a AS wanted\nFROM b AS last\nRUN x\n#target", "a b", False),
        ("FROM --platform=$BUILDPLATFORM a AS c\nFROM c\nRUN x\nFROM b\nCOPY --from=1 / /", "a b", False),
        ("FROM --platform=$TARGETPLATFORM a\nRUN --mount=type=bind,from=b x", "a b", True),
        ('ARG GIVEN=no\nARG TAG="1"\nFROM ${GIVEN}/a:$TAG', "team/a:1", False),
        ("FROM \\\n  # why\n  a\r\nCOPY <<END /x.py\nfrom os import sep\nRUN = 1\nEND", "a", False),
        ("FROM node AS node\nRUN x", "node", True),
        ("FROM node AS first\nFROM scratch AS node\nCOPY --from=first / /", "node scratch", False),
    ],
)  # fmt: skip
def test_what_a_dockerfile_names_and_runs(text: str, images: str, *, runs: bool) -> None:
    target = "wanted" if "#target" in text else ""
    build = Build(
        service="a",
        image="a",
        context="/",
        dockerfile_inline=text,
        target=target,
        args={"GIVEN": "team"},
    )
    dockerfile = read_dockerfile(build)
    assert dockerfile is not None
    assert (dockerfile.images, dockerfile.runs_programs) == (set(images.split()), runs)


@pytest.mark.parametrize("text", ["FROM", "FROM 'a", "FROM ${", "RUN x", "FROM ${A:?}"])
def test_a_dockerfile_that_is_not_understood_is_left_to_the_builder(text: str) -> None:
    build = Build(service="a", image="a", context="/", dockerfile_inline=text)
    assert read_dockerfile(build) is None
