"""Declares the options that ``stack build`` shares with ``docker compose build``, and applies them.

`stack.deploy.building.build` passes the result on to Docker's client.
"""

from collections.abc import Sequence

import click
import msgspec

from stack.compose.builds import Build
from stack.compose.quantities import size_bytes
from stack.console.option_groups import option_group, repeated_option, text_option
from stack.errors import UsageError


class BuildOptions(msgspec.Struct, frozen=True):
    """The values of the options."""

    build_args: tuple[str, ...]
    no_cache: bool
    pull: bool
    with_dependencies: bool
    quiet: bool
    progress: str | None
    ssh: str
    builder: str
    memory: str
    provenance: str
    sbom: str

    def __post_init__(self) -> None:
        if any(text[:1] in {"", "="} for text in self.build_args):  # its value may be secret
            raise UsageError("invalid --build-arg: it has no name: write NAME=VALUE, or NAME")
        if self.ssh not in {"", "default"} and not all(self.ssh.partition("=")):
            raise UsageError(f"invalid --ssh {self.ssh!r}: write default, or ID=PATH")
        try:
            size_bytes(self.memory or "0")
        except ValueError as error:
            raise UsageError(f"--memory: {error}") from None

    def applied_to(self, builds: Sequence[Build]) -> tuple[Build, ...]:
        """Return builds in which the options replace what the files say."""
        return tuple(map(self._applied, builds))

    def _applied(self, build: Build) -> Build:
        arguments = dict(build.args)
        for text in self.build_args:
            name, equals, value = text.partition("=")
            if equals:
                arguments[name] = value
            elif name in build.environment:
                arguments[name] = build.environment[name]
        ssh = dict(build.ssh)
        if self.ssh:
            name, _, path = self.ssh.partition("=")
            ssh[name] = path or None
        return msgspec.structs.replace(
            build,
            args=arguments,
            ssh=ssh,
            no_cache=self.no_cache or build.no_cache,
            pull=self.pull or build.pull,
            provenance=self.provenance or build.provenance,
            sbom=self.sbom or build.sbom,
            builder=self.builder,
            memory=self.memory,
            progress="quiet" if self.quiet else self.progress or "",
        )


build_options = option_group(
    "options",
    BuildOptions,
    repeated_option(
        "--build-arg NAME[=VALUE]",
        "Set a build argument; without a value, to the variable of that name. Repeatable.",
        "build_args",
    ),
    click.option("--no-cache", is_flag=True, help="Do not use the builder's cache."),
    click.option("--pull", is_flag=True, help="Pull newer versions of the base images."),
    click.option(
        "--with-dependencies", is_flag=True, help="Also build the services in their depends_on."
    ),
    click.option("-q", "--quiet", is_flag=True, help="Print nothing about builds that succeed."),
    click.option(
        "--progress",
        type=click.Choice(("auto", "tty", "plain", "quiet")),
        help="Show the builder's log while it builds, in this form.",
    ),
    text_option("--ssh default|ID=PATH", "Give the builds your SSH agent, or a key."),
    text_option("--builder NAME", "Builder of docker buildx to use."),
    text_option("-m, --memory SIZE", "Memory limit of a build. BuildKit does not apply it."),
    text_option("--provenance VALUE", "Add a provenance attestation: true, or mode=max."),
    text_option("--sbom VALUE", "Add a software bill of materials: true."),
)

ignored_build_options = click.option(
    "--parallel",
    "--compress",
    "--force-rm",
    "--no-rm",
    is_flag=True,
    hidden=True,
    expose_value=False,
)
"""Accepts the options of Compose 1 that scripts still pass, and that Compose ignores too."""
