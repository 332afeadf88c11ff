import pytest

from stack.check.check import check
from stack.check.rule import Severity
from stack.compose.loader import load
from stack.compose.source import Source
from stack.deploy.building.build import build_arguments, pin_images
from stack.deploy.building.build_order import with_bases
from stack.deploy.images.image_digests import Distribution
from stack.errors import ComposeError
from stack.translate.stack_spec import stack_spec
from tests.unit.stack.compose.build_sources import source


@pytest.fixture
def arguments() -> dict[str, list[str]]:
    builds = load(source(), builds=True).builds
    return {one.service: build_arguments(one, has_buildx=False) for one in builds}


def test_a_service_with_only_a_build_gets_an_image_name_like_composes() -> None:
    for builds in (False, True):
        loaded = load(source(), builds=builds)
        names = [one.image for one in loaded.compose.services]
        assert names == ["shop-web", "team/api:2", "team/api:2", "shop-tool"]
        assert not loaded.notices


def test_an_image_is_built_once_with_all_arguments(
    arguments: dict[str, list[str]],
) -> None:
    assert arguments["Web"] == [
        "build",
        "--file=/srv/shop/web/Dockerfile",
        "--platform=linux/arm64",
        "--tag=shop-web",
        "--",
        "/srv/shop/web",
    ]
    assert arguments["api"] == [
        "build",
        "--file=Dockerfile.prod",
        "--target=run",
        "--platform=linux/amd64,linux/arm64",
        "--tag=team/api:2",
        "--build-arg=VERSION=2",
        "--build-arg=TOKEN=t",
        "--secret=id=npm,src=/srv/shop/npmrc",
        "--cache-from=team/api:1",
        "--add-host=db:10.0.0.1",
        "--no-cache",
        "--",
        "https://example.org/api.git",
    ]
    assert "same" not in arguments


def test_services_get_the_digests_of_pushed_images() -> None:
    wanted = stack_spec(load(source(), builds=True).compose)
    platform = {"Architecture": "arm64", "OS": "linux"}
    pushed = {
        "shop-web": Distribution("sha256:1", (platform,)),
        "team/api:2": Distribution("sha256:2"),
    }
    templates = [one["TaskTemplate"] for one in pin_images(wanted, pushed).services]
    assert [one["ContainerSpec"]["Image"] for one in templates] == [
        "shop-web:latest@sha256:1",
        "team/api:2@sha256:2",
        "team/api:2@sha256:2",
        "shop-tool:latest",
    ]
    assert templates[0]["Placement"]["Platforms"] == [platform]


def test_an_inline_dockerfile_is_passed_as_a_file() -> None:
    tool = next(one for one in load(source(), builds=True).builds if one.service == "tool")
    assert tool.dockerfile_inline == "FROM scratch\n"
    found = build_arguments(tool, has_buildx=True, dockerfile="/tmp/D")
    assert found[:4] == ["buildx", "build", "--load", "--file=/tmp/D"]


LAYERED = """
services:
  app:
    build:
      additional_contexts: {lower: "service:middle", docs: ./docs}
      pull: true
  middle:
    build: {additional_contexts: [lowest=service:base]}
  base: {image: "team/base:1", build: .}
"""


def test_a_service_that_is_a_context_is_built_first_and_taken_from_the_engine() -> None:
    builds = with_bases(load(source(LAYERED), builds=True).builds, ["shop-app"])
    assert [one.service for one in builds] == ["base", "middle", "app"]
    _, middle, app = (build_arguments(one, has_buildx=True) for one in builds)
    assert "--build-context=lowest=docker-image://team/base:1" in middle
    assert [word for word in app if word.startswith(("--build", "--pull"))] == [
        "--builder=default",
        "--build-context=docs=/srv/shop/docs",
        "--build-context=lower=docker-image://shop-middle",
    ]


def test_builds_that_need_each_other_are_refused_at_a_line() -> None:
    text = LAYERED.replace("build: .}", 'build: {additional_contexts: {top: "service:app"}}}')
    with pytest.raises(ComposeError, match=r"a.yml:\d: services.\w+.build.additional_contexts: "):
        load(source(text), builds=True)


def test_keys_for_ssh_are_in_the_directory_of_the_project() -> None:
    text = "services: {a: {build: {ssh: [default, git=keys/git, own=/etc/key]}}}"
    (build,) = load(source(text), builds=True).builds
    assert build.ssh == {"default": None, "git": "/srv/shop/keys/git", "own": "/etc/key"}


SECRET = "services:\n  a:\n    build:\n      secrets: [npm]\nsecrets: {npm: %s}"


@pytest.mark.parametrize("secret", ["{external: true}", "{driver: vault}"])
def test_a_build_cannot_have_a_secret_of_the_cluster(secret: str) -> None:
    said = r"a.yml:4: services.a.build.secrets\[0\]: a build cannot read secret 'npm'"
    with pytest.raises(ComposeError, match=said):
        load(source(SECRET % secret), builds=True)


def test_a_secret_whose_variable_is_not_set_gives_a_warning() -> None:
    assert load(source(SECRET % "{environment: TOKEN}"), builds=True).notices == ()
    (notice,) = load(source(SECRET % "{environment: OTHER}"), builds=True).notices
    assert str(notice).startswith("a.yml:4: services.a.build.secrets[0]: variable OTHER is not set")


def test_the_file_of_a_secret_may_have_a_comma_in_its_name() -> None:
    (build,) = load(source(SECRET % '{file: "a,b"}'), builds=True).builds
    assert '--secret=id=npm,"src=/srv/shop/a,b"' in build_arguments(build, has_buildx=True)


def two_builds(first: str, second: str, image: str = "app") -> Source:
    lines = ["services:", f"  api: {{image: app, {first}}}", f"  job: {{image: {image}, {second}}}"]
    return source("\n".join(lines))


@pytest.mark.parametrize(
    ("first", "second", "image", "key"),
    [
        ("build: {target: api}", "build: {target: job}", "app", "target"),
        ("build: .", "build: ./job", "docker.io/library/app:latest", "context"),
        ("build: {args: {A: canary1}}", "build: {args: {A: canary2}}", "app", "args"),
        ("build: .", "build: {dockerfile: Other, tags: [app]}", "job", "dockerfile"),
    ],
)
def test_different_builds_of_one_name_are_refused_with_both_lines(
    first: str, second: str, image: str, key: str
) -> None:
    project = two_builds(first, second, image)
    with pytest.raises(ComposeError) as raised:
        load(project, builds=True)
    (finding,) = (one for one in check(project) if one.rule == "build-conflict")
    assert (str(finding.mark), finding.severity) == ("a.yml:3", Severity.ERROR)
    assert finding.message.endswith(f"by services.api.build (a.yml:2), which differs in {key}")
    assert str(raised.value).startswith(f"a.yml:3: services.job.build: {finding.message}: ")
    assert "canary" not in str(raised.value)


def test_a_default_name_conflicts_like_one_that_is_written() -> None:
    project = source("services:\n  api: {build: .}\n  job: {image: shop-api, build: ./job}")
    assert "build-conflict" in {one.rule for one in check(project)}
    with pytest.raises(ComposeError, match="image shop-api is also built by"):
        load(project, builds=True)


def test_builds_that_are_only_written_differently_are_one_build() -> None:
    project = two_builds(
        "build: {context: ., args: {A: 1, B: b}, tags: [one]}, platform: linux/arm64",
        "build: {dockerfile: ./Dockerfile, args: [B=b, A=1], tags: [two], pull: true, labels: {}}",
        image="app:latest",
    )
    (build,) = load(project, builds=True).builds
    assert (build.tags, build.platforms, build.pull) == (("one", "two"), ("linux/arm64",), True)
    assert "build-conflict" not in {one.rule for one in check(project)}
