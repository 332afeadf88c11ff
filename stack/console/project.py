"""Loads the compose project that a command's options select, and prints its warnings.

`stack.compose.source` finds and reads the files, `stack.compose.loader` makes the model of them.
"""

import re
from collections.abc import Iterable, Iterator

import click
import msgspec

from stack.compose.path_choices import PathChoices
from stack.compose.source import Source, SourceFile
from stack.compose.tree import Notice
from stack.console.command_context import print_warnings
from stack.console.option_groups import option_group, repeated_option, text_option
from stack.console.preview_options import PreviewChoice
from stack.console.project_choice import chosen_source
from stack.deploy.secrets.hidden_values import hide_values
from stack.errors import ComposeError
lazy from stack.compose.loader import Loaded, load  # some commands here load no project
lazy from stack.compose.resolve import Options, resolve
lazy from stack.console.preview import load_preview
lazy from stack.deploy.secrets.known_secrets import project_secrets, variable_secrets

_OF_SERVICE = r"(?s)services\.(?P<service>[\w-]+)(?P<rest>[.:].*)"

_SET_VARIABLES = (
    "Nothing was deployed. Set each variable (on GitHub, under 'env:' in the workflow),"
    " or write ${NAME:-} if it may be empty."
)

_SOURCE_OPTIONS = (
    repeated_option(
        "-c, -f, --compose-file, --file FILE",
        "Compose file, or '-' for standard input. Repeat it to merge several files in order. "
        "Default: compose.yaml or docker-compose.yml in this directory or the nearest parent.",
        "files",
    ),
    repeated_option(
        "--env-file FILE",
        "Environment file to use instead of .env. Repeatable; later files win.",
        "env_files",
    ),
    repeated_option(
        "--profile NAME",
        "Profile to enable, in place of COMPOSE_PROFILES; '*' enables all. Repeatable.",
        "profiles",
    ),
    text_option(
        "--project-directory DIRECTORY",
        "Base directory of relative paths and of .env. Default: the first file's directory.",
        "directory",
    ),
)


class ProjectOptions(msgspec.Struct, frozen=True):
    """The compose project that a command's options select."""

    files: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    directory: str = ""  # base of relative paths; "" for the first file's directory
    strict: bool = False  # warnings are errors
    services: tuple[str, ...] = ()  # as in `Loaded`; their profiles are enabled
    no_deps: bool = False
    require_variables: bool = False
    mounts: str = ""  # the text of a last file, for `stack run -v`
    choices: PathChoices = PathChoices()
    preview: PreviewChoice | None = None

    def source(self, further_files: tuple[str, ...] = ()) -> Source:
        """Read the files, then `further_files`, which are merged over them."""
        source = chosen_source((*self.files, *further_files), self.env_files, self.directory)
        last = [SourceFile("--volume", self.mounts.encode())] if self.mounts else []
        return msgspec.structs.replace(source, files=(*source.files, *last))


source_options = option_group("project", ProjectOptions, *_SOURCE_OPTIONS)
"""Adds -c, --env-file, --profile and --project-directory."""

project_options = option_group(
    "project",
    ProjectOptions,
    *_SOURCE_OPTIONS,
    click.option(
        "--strict", is_flag=True, help="Fail if any part of the project would be ignored."
    ),
)


def load_project(project: ProjectOptions, stack: str, *, builds: bool = False) -> Loaded:
    """Load a project and print its warnings to standard error.

    From then on, the command hides the project's secret values in what it prints.

    Raises:
        ComposeError: the project is invalid, or has warnings and --strict is set.
    """
    source = project.source()
    hide_values(variable_secrets(source.environment))  # an error in the files may quote one
    resolved = resolve(source, Options(stack, project.profiles, services=project.services))
    if project.preview is None:
        loaded = load(source, stack, builds=builds, resolved=resolved)
    else:
        loaded = load_preview(source, resolved, project.preview, builds=builds)
    hide_values(project_secrets(loaded))
    unset = [one for one in loaded.notices if one.unset_variable]
    lines = [f"{one.mark}: variable {one.unset_variable} is not set" for one in unset]
    lines += [str(one) for one in loaded.notices if one.hides_unset_variable]
    if lines and project.require_variables:
        raise ComposeError("\n".join([*lines, _SET_VARIABLES]))
    report(loaded.notices, strict=project.strict)
    return msgspec.structs.replace(
        loaded, services=project.services, no_deps=project.no_deps, choices=project.choices
    )


def report(notices: Iterable[Notice | str], *, strict: bool) -> None:
    """Print the warnings that need an action to standard error, each once.

    The other notices are left to ``stack check``. A plain text always needs an action.

    Raises:
        ComposeError: `strict` is set and there is a notice that is not harmless.
    """
    unset: list[Notice] = []
    shown: list[Notice | str] = []
    refused: list[str] = []
    for one in notices:
        if strict and (isinstance(one, str) or not one.harmless):
            refused.append(str(one))
        elif isinstance(one, Notice) and one.unset_variable:
            unset.append(one)
        elif isinstance(one, str) or one.in_deploy:
            shown.append(one)
    print_warnings([*_in_one_line(unset), *_once_for_all_services(shown)])
    if refused:
        raise ComposeError("\n".join([*dict.fromkeys(refused), "aborted because of --strict"]))


def _in_one_line(unset: list[Notice]) -> list[Notice]:
    """Merge the notices about unset variables into one, at the place of the first."""
    names = dict.fromkeys(one.unset_variable for one in unset)
    if len(names) <= 1:
        return unset[:1]
    text = f"variables {', '.join(names)} are not set, defaulting to empty strings"
    return [Notice(unset[0].mark, text)]


def _once_for_all_services(warnings: list[Notice | str]) -> Iterator[str]:
    """Merge the notices that differ only in their service into one, at the place of the first."""
    first_of: dict[str, Notice] = {}  # by the text after the service's name
    further: dict[Notice | str, list[str]] = {}  # the places that each printed warning adds
    for warning in dict.fromkeys(warnings):
        parts = re.fullmatch(_OF_SERVICE, warning.text) if isinstance(warning, Notice) else None
        if parts is None or isinstance(warning, str):
            further[warning] = []
            continue
        first = first_of.setdefault(parts["rest"], warning)
        if first is warning:
            further[warning] = []
        elif not warning.mark.file:
            further[first].append(parts["service"])
        else:
            further[first].append(f"{parts['service']} ({warning.mark.seen_from(first.mark)})")
    for warning, places in further.items():
        yield f"{warning}; the same for {', '.join(places)}" if places else str(warning)
