"""The scenes of `scripts/bench/wide` whose size is that of a directory, an image or a volume."""

import json
import random
import shutil
from pathlib import Path

from tools.bench.wide.scene import DEPLOY, DOCKER_DEPLOY, UNWATCHED, Case, Scene
from tools.bench.wide.site import MANAGER, SWARM, Site

MEAN_FILE_BYTES = 3000
MEAN_FILES_IN_DIRECTORY = 40

_RSYNC = "rsync -a --delete public/ $SERVER:$FAR/public/"
_RESTART = "sync -f $FAR && docker restart $CONTAINER"
_LAPTOP_DOCKER = "DOCKER_HOST= DOCKER_TLS_VERIFY= docker"
_DOCKER_PUSH = f"{_LAPTOP_DOCKER} build -q -t $IMAGE . && {_LAPTOP_DOCKER} push -q $IMAGE"
_DESKTOP_BUILD = "STACK_BUILD_HOST=$ENGINE stack build -q"


class FilesScene(Scene):
    """A scene with a tree of `size` small files of random bytes.

    FAR is a directory of the peer's server.
    """

    unit = "files"

    def __init__(self, site: Site, size: int, rng: random.Random) -> None:
        super().__init__(site, size, rng)
        self.far = site.lab.host(SWARM).directory / self.stack
        directories = [Path()]
        for _ in range(size // MEAN_FILES_IN_DIRECTORY):
            directories.append(rng.choice(directories) / self.word())
        self.files = [rng.choice(directories) / f"{self.word()}.dat" for _ in range(size)]

    def variables(self) -> dict[str, str]:
        return super().variables() | {"FAR": str(self.far)}

    def write_files(self, top: Path, files: list[Path]) -> None:
        """Give files below a directory new contents."""
        for file in files:
            (top / file).parent.mkdir(parents=True, exist_ok=True)
            size_bytes = 1 + int(self.rng.expovariate(1 / MEAN_FILE_BYTES))
            (top / file).write_bytes(self.rng.randbytes(size_bytes))

    def tear_down(self, *, is_peer: bool) -> None:
        super().tear_down(is_peer=is_peer)
        if is_peer:
            shutil.rmtree(self.far)


class Directory(FilesScene):
    """A service mounts a directory of the project for reading; `file` edits one of its files."""

    usual = 2000
    cases = (
        Case("same-files", DEPLOY, _RSYNC),
        Case("file", DEPLOY, _RSYNC, is_change=True),
    )

    def set_up(self, *, is_peer: bool) -> None:
        self.write_files(self.directory(is_peer=is_peer) / "public", self.files)
        if is_peer:
            self.far.mkdir()
        service = {"image": self.site.image, "volumes": ["./public:/srv:ro"], "deploy": UNWATCHED}
        self.write_compose_file({"services": {"app": service}}, is_peer=is_peer)
        self.run_with_each_access(_RSYNC if is_peer else DEPLOY, is_peer=is_peer)

    def change(self, *, is_peer: bool) -> None:
        self.write_files(self.directory(is_peer=is_peer) / "public", [self.rng.choice(self.files)])


class Image(Scene):
    """A small layer changes on top of a large one of random bytes.

    The peer pushes to a registry on its server. In `desktop`, the engine is that of another host,
    which cannot push to the client, like Docker Desktop's. Its CPU time is not counted.
    """

    usual = 50
    unit = "MB"
    cases = (
        Case("build", "stack build -q", _DOCKER_PUSH, is_change=True),
        Case("desktop", _DESKTOP_BUILD, is_change=True),
        Case(
            "layer",
            "stack deploy --build --detach",
            f"{_DOCKER_PUSH} && {DOCKER_DEPLOY}",
            is_change=True,
        ),
    )

    def set_up(self, *, is_peer: bool) -> None:
        directory = self.directory(is_peer=is_peer)
        if not is_peer:
            self._build_base(directory / "base")
        (directory / "Dockerfile").write_text(f"FROM {self.stack}-base\nCOPY app /app\n")
        self.change(is_peer=is_peer)
        service = {"image": self.variables()["IMAGE"]} if is_peer else {"build": "."}
        self.write_compose_file({"services": {"app": service}}, is_peer=is_peer)
        if is_peer:
            self.run(f"{_DOCKER_PUSH} && {DOCKER_DEPLOY}", is_peer=is_peer)
        else:
            self.run_with_each_access(_DESKTOP_BUILD, is_peer=is_peer)
            self.run_with_each_access(f"{DEPLOY} --build", is_peer=is_peer)
        self.settle(is_peer=is_peer)

    def change(self, *, is_peer: bool) -> None:
        (self.directory(is_peer=is_peer) / "app").write_bytes(self.rng.randbytes(20_000))

    def settle(self, *, is_peer: bool) -> None:
        (service,) = self.services(is_peer=is_peer)
        image = service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
        self.wait_for_tasks(
            1, lambda task: task["Spec"]["ContainerSpec"]["Image"] == image, is_peer=is_peer
        )

    def variables(self) -> dict[str, str]:
        return super().variables() | {
            "IMAGE": f"{self.site.registry}/{self.stack}:1",
            "ENGINE": f"unix://{self.site.lab.host(SWARM).engine_socket}",
        }

    def _build_base(self, directory: Path) -> None:
        """Give both engines that build the large image, so that it is in no build's context."""
        directory.mkdir()
        with (directory / "large").open("wb") as file:
            for _ in range(self.size):
                file.write(self.rng.randbytes(1_000_000))
        (directory / "Dockerfile").write_text(f"FROM {self.site.image}\nCOPY large /large\n")
        self.run("docker build -q -t $STACK-base base", is_peer=False)
        self.run("docker save $STACK-base | docker -H $ENGINE load", is_peer=False)
        shutil.rmtree(directory)


class Volume(FilesScene):
    """A service has the files in its volume, and the other node keeps its backups.

    Five files change before each `backup`, and before each `restore` of the first backup. Their
    peer is rsync between two directories of its server. The peer has a plain container, and
    restarts it where Stackyard does.
    """

    usual = 1000
    cases = (
        Case("cp-out", "stack cp app:/data copy", "docker cp -q $CONTAINER:/data copy"),
        Case("cp-in", "stack cp data app:/tmp", "docker cp -q data $CONTAINER:/tmp"),
        Case("volume-ls", "stack volume ls", "docker volume ls", is_for_people=True),
        Case(
            "save",
            "stack volume save ${STACK}_data -o copy",
            "ssh $SERVER tar -C $FAR/data -c . >copy",
            is_for_people=True,
        ),
        Case("backup-ls", "stack backup ls", is_for_people=True),
        Case(
            "backup",
            "stack backup run ${STACK}_data",
            "ssh $SERVER rsync -aHAX $FAR/data/ $FAR/backup/",
            is_change=True,
            is_for_people=True,
        ),
        Case(
            "restore",
            "stack backup restore ${STACK}_data --id $BACKUP --yes",
            f'ssh $SERVER "rsync -aHAX $FAR/backup/ \\$(mktemp -d -p $FAR) && {_RESTART}"',
            is_change=True,
            is_for_people=True,
        ),
        Case(
            "load",
            "stack volume load ${STACK}_data -i saved.tar --yes",
            f'ssh $SERVER "tar -x -C \\$(mktemp -d -p $FAR) && {_RESTART}" <saved.tar',
            is_for_people=True,
        ),
    )

    _backup = ""

    def set_up(self, *, is_peer: bool) -> None:
        directory = self.directory(is_peer=is_peer)
        self.write_files(directory / "data", self.files)
        if is_peer:
            self.far.mkdir()
            steps = (
                "tar -C data -cf saved.tar .",
                "rsync -a data $SERVER:$FAR",
                "rsync -a data/ $SERVER:$FAR/backup",
                f"docker run -d --name ${{STACK}}_app -v $FAR/data:/data {self.site.image}",
            )
            self.run("; ".join(steps), is_peer=is_peer)
            return
        service = {"image": self.site.image, "volumes": ["data:/data"]}
        model = {"services": {"app": service}, "volumes": {"data": {}}}
        self.write_compose_file(model, is_peer=is_peer)
        self.run(DEPLOY, is_peer=is_peer)
        shutil.copytree(directory / "data", self._data(is_peer=is_peer), dirs_exist_ok=True)
        self.run("stack backup run ${STACK}_data", is_peer=is_peer)
        listed = json.loads(self.run("stack backup ls ${STACK}_data --json", is_peer=is_peer))
        self._backup = max(listed, key=lambda backup: backup["TakenAt"])["ID"]
        self.run("stack volume save ${STACK}_data -o saved.tar", is_peer=is_peer)

    def change(self, *, is_peer: bool) -> None:
        self.write_files(self._data(is_peer=is_peer), self.rng.sample(self.files, 5))

    def settle(self, *, is_peer: bool) -> None:
        copy = self.directory(is_peer=is_peer) / "copy"
        if copy.is_dir():
            shutil.rmtree(copy)
        copy.unlink(missing_ok=True)

    def tear_down(self, *, is_peer: bool) -> None:
        if is_peer:
            self.run("docker rm -f $CONTAINER", is_peer=is_peer)
        super().tear_down(is_peer=is_peer)

    def variables(self) -> dict[str, str]:
        return super().variables() | {"BACKUP": self._backup}

    def _data(self, *, is_peer: bool) -> Path:
        if is_peer:
            return self.far / "data"
        listed = self.site.lab.stackd(MANAGER, "GET", "/stackyard/volumes")["Volumes"]
        home = next(one["Node"] for one in listed if one["Name"] == f"{self.stack}_data")
        return Path(self.site.lab.engine(home, "GET", f"/volumes/{self.stack}_data")["Mountpoint"])
