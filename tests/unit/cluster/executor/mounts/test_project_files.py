"""What a container gets of the archives of its project."""

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.executor.mounts.mounted_files import mounted_files
from cluster.executor.mounts.project_files import mounted_trees
from cluster.executor.mounts.task_archives import opened_archives
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.container import ContainerSpec, FileTarget, Mount, SecretReference
from cluster.model.services.secrets_configs import SecretSpec
from cluster.model.services.service import TaskExtensions
from stack.engine_api.extensions import ContainerExtensions, ProjectFile
from stack.engine_api.project_files import (
    DEEPEST,
    MOST_ENTRIES,
    READ_ONLY_OF_TASK,
    TARGETS,
    Archive,
    Entry,
    Stored,
    pack,
    pack_archive,
    unpack,
)
from tests.unit.cluster.executor.tasks import a_task

ARCHIVE = f"{TARGETS}site"
SITE = (
    Entry("site", "", "directory"),
    Entry("site", "index.html", "file", b"canary"),
    Entry("site", "css", "directory"),
    Entry("site", "css/a.css", "file"),
    Entry("site", "css-2", "link", b"css"),
)


class Source:
    def secret(self, secret_id, name):
        return SecretSpec(name=name, data=pack(SITE) if secret_id == "a" else b"x")

    def created_at(self, file_id):
        return 0


async def trees_of(*files, mounts=(), secret="/run/secrets/key"):
    secrets = tuple(
        SecretReference(file=FileTarget(name=target), secret_id=one, secret_name=one)
        for one, target in (("a", ARCHIVE), ("b", secret))
    )
    task = a_task(ContainerSpec(image="app:1", secrets=secrets, mounts=mounts))
    settings = TaskExtensions(container=ContainerExtensions(project_files=files))
    task = replace(task, spec=replace(task.spec, extensions=settings))
    plain = mounted_files(task, NodeDescription(), Source())
    assert [one.target for one in plain] == [secret]  # the archive itself is never mounted
    targets = [one.archive for one in files]
    async with opened_archives(task, Source(), targets, None, READ_ONLY_OF_TASK) as archives:
        return mounted_trees(task, archives, plain, {})


def site(target="/www", subpath="", **more):
    return ProjectFile(
        **{"archive": ARCHIVE, "path": "site", **more}, target=target, subpath=subpath
    )


async def test_a_path_is_unpacked_once_for_all_its_mounts() -> None:
    [tree] = await trees_of(site(), site("/again"), site("/style", "css"))
    assert set(tree.entries) == set(SITE)
    assert [one.target for one in tree.mounts] == ["/www", "/again", "/style"]


async def test_mount_points_are_added_inside_a_directory_but_never_behind_a_link() -> None:
    targets = ("/www/up/loads/", "/www/css", "/www/css-2/x", "/www/index.html/x", "/wwwx/y")
    mounts = tuple(Mount(type="volume", source="v", target=one) for one in targets)
    [tree] = await trees_of(
        site(), site("/www/b.css", "css/a.css"), mounts=mounts, secret="/www/css/key"
    )
    assert [(one.path, one.kind) for one in tree.entries if one not in SITE] == [
        ("up", "directory"),
        ("up/loads", "directory"),
        ("css/key", "file"),
        ("b.css", "file"),
    ]


@pytest.mark.parametrize(
    ("mount", "text"),
    [
        (site(subpath="css-2"), "site/css-2 is not among the files"),
        (site(subpath="../.."), "is not among the files"),
        (site(subpath="/etc"), "is not among the files"),
        (site(path="other"), "other is not among the files"),
        (site(archive=f"{TARGETS}gone"), "no secret with the target"),
        (site(archive="/run/secrets/key"), "secret b: it is no archive"),
    ],
)
async def test_only_files_and_directories_of_an_archive_are_mounted(mount, text) -> None:
    with pytest.raises(InvalidArgument, match=text):
        await trees_of(mount)


def test_an_archive_is_the_same_in_any_order_and_in_every_release() -> None:
    assert pack(reversed(SITE)) == pack(SITE)
    written = b"stackyard files 1\n\x91\x96\xa1a\xa0\xa4file\xc4\x01x\xc3\xc2"
    assert pack([Entry("a", "", "file", b"x", is_executable=True)]) == written
    assert "canary" not in repr(unpack(pack(SITE)))


@pytest.mark.parametrize(
    "more",
    [
        *(Entry("site", path, "file") for path in ("..", "../x", "/x", "css/", "css//x", "css/..")),
        *(Entry("site", path, "file") for path in ("css-2/x", "index.html/x", "none/x", "a\0")),
        Entry("site", "css", "link", b"/etc"),
        Entry("site", "empty", "link"),
        Entry("other", "", "link", b"/etc"),
        Entry("other", "x", "file"),
        Entry("site", "owned", "file", owner=(-1, 0)),
        Entry("site", "stored", "file", stored=Stored(b"", -1)),
    ],
    ids=repr,
)
def test_an_entry_that_is_invalid_or_could_leave_its_directory_is_refused(more) -> None:
    with pytest.raises(ValueError, match=r"entry \d"):
        unpack(pack((*SITE, more)))


def test_damaged_and_huge_archives_are_refused_without_their_content() -> None:
    whole = pack(SITE)
    for data in (whole[:-3], whole + b"x", whole[:18] + msgspec.msgpack.encode([["canary"]])):
        with pytest.raises(ValueError, match=r"^the archive is damaged$"):
            unpack(data)
    many = [Entry(str(number), "", "file") for number in range(MOST_ENTRIES + 1)]
    assert len(unpack(pack(many[1:]))) == MOST_ENTRIES
    with pytest.raises(ValueError, match="5001 files, and the limit is 5000"):
        unpack(pack(many))


def test_archives_that_would_keep_a_node_busy_are_refused() -> None:
    nested = [Entry("a", "/".join("d" * depth), "directory") for depth in range(DEEPEST + 2)]
    assert unpack(pack(nested[:-1]))
    with pytest.raises(ValueError, match="more than 128 directories deep"):
        unpack(pack(nested))
    with pytest.raises(ValueError, match="more than 1000 parts"):
        unpack(pack_archive(Archive(parts=tuple(map(str, range(1001))))))
