"""Writes the compose file of a scenario, as the user changes it over time.

A mount of a scenario is ``SOURCE[:OPTION]``. Its source is one of `VOLUMES`, an absolute path of
the hosts, a relative path of `data_programs`, ``anonymous`` for an anonymous volume, or one of
`IMAGE_VOLUMES`. Its option is ``ro``, or for a relative path the volume whose settings it has.
"""

from typing import Any

from tests.simulation.data_scenarios import Scenario

STACK = "s"
PROJECT = "/project"
"""Containers have the project's paths below this directory, whatever they are renamed to."""

IDLE = "/image/idle"
IMAGE_VOLUMES = {"VOLUME": "/image/rows", "idle": IDLE}
"""The ``VOLUME`` lines of images; programs write to the first, and as a rule not to the second."""

CACHE = "redis"
DATABASES = frozenset({"postgres", CACHE})
"""The roles whose images the product knows. It knows nothing of the others, such as ``db``."""

_BACKED_UP = {"backups": 1, "every": "30s", "verify": False}
VOLUMES: dict[str, dict[str, Any]] = {
    "plain": {},
    "declined": {"x-stack": {"backups": 0}},
    "saved": {"x-stack": _BACKED_UP},
    "fenced": {"x-stack": {**_BACKED_UP, "failover_after": "10s"}},
    "log": {"x-stack": {**_BACKED_UP, "failover_after": "10s"}},
    "shared": {"x-stack": {**_BACKED_UP, "shared": True}},
    "slot": {"x-stack": _BACKED_UP},
}
_WIDER = {"./state/db": "./state"}  # such a path is not renamed: the one above it is mounted


class ComposeFile:
    """The file as it is now; the image of a service is named after its role."""

    def __init__(self, scenario: Scenario) -> None:
        self.version = 0
        self.replicas = scenario.replicas  # of the first service
        self.renamed: set[str] = set()  # services and sources that have their other name
        self.read_only: set[str] = set()  # sources that have got ``:ro`` everywhere
        self._scenario = scenario

    def content(self) -> dict[str, Any]:
        services, volumes = {}, {}
        for role, mounts in self._scenario.project.items():
            listed = [(n, one) for n, one in enumerate(mounts) if one not in IMAGE_VOLUMES]
            services[self.name_of(role)] = {
                "image": f"{role}:{self.version}",
                "network_mode": "none",
                "volumes": [self._mount(number, mount) for number, mount in listed],
                "deploy": {
                    "replicas": self._replicas(role),
                    "update_config": {"order": self._scenario.order},
                },
            }
            if self._scenario.constraint:
                placement = {"constraints": [self._scenario.constraint]}
                services[self.name_of(role)]["deploy"]["placement"] = placement
        for kind in VOLUMES.keys() & self._scenario.sources:
            name = self.name_of(kind)
            slot = {"name": f"{STACK}_{name}-{{{{.Task.Slot}}}}"} if kind == "slot" else {}
            volumes[name] = VOLUMES[kind] | slot
        content = {"name": STACK, "services": services, "volumes": dict(sorted(volumes.items()))}
        if self._scenario.has_block:
            content["x-stack"] = {"volumes": {**_BACKED_UP, "before_deploy": True}}
        return content

    def __str__(self) -> str:
        shown = []
        for role, mounts in self._scenario.project.items():
            listed = " ".join(":".join(filter(None, self._parts(mount))) for mount in mounts)
            service = f"{self._replicas(role)} x {self.name_of(role)} v{self.version}"
            shown.append(f"{service} with {listed}")
        settings = filter(None, (self._scenario.order, self._scenario.constraint))
        return "; ".join((", ".join(shown), *settings))

    def name_of(self, original: str) -> str:
        """Return the present name of a service or a source."""
        return _WIDER.get(original, f"{original}2") if original in self.renamed else original

    def _replicas(self, role: str) -> int:
        return self.replicas if role == next(iter(self._scenario.project)) else 1

    def _parts(self, mount: str) -> tuple[str, str]:
        """Return the present source and option of a mount."""
        original, _, option = mount.partition(":")
        return self.name_of(original), "ro" if original in self.read_only else option

    def _mount(self, number: int, mount: str) -> str | dict[str, Any]:
        original = mount.partition(":")[0]
        source, option = self._parts(mount)
        target = f"/mnt/{number}"
        if original == "anonymous":
            return target
        if original.startswith("./"):
            path = source if original in _WIDER else original
            target = PROJECT + path.removeprefix(".")
        if option in VOLUMES:
            return {"type": "bind", "source": source, "target": target, **VOLUMES[option]}
        return f"{source}:{target}:{option}" if option else f"{source}:{target}"
