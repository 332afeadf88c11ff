"""``stack logs`` and ``stack service logs``: print the logs of tasks on all nodes.

The nodes search their logs, with those of removed containers (`stack.features.logs.search`).
Docker's routes serve --follow, and one stream in their format serves the services of a stack.
"""

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from itertools import chain, groupby
from operator import attrgetter
from typing import Final, NamedTuple
from urllib.parse import quote

import click
import msgspec

from stack.cli.containers.log_deadline import followed_until
from stack.cli.containers.log_selection import after, before, containing, of_replica, of_services
from stack.console.command_context import pass_client, print_warnings
from stack.console.compose_options import index_option, no_color_option
from stack.console.option_groups import Decorator, option_group, repeated_option, text_option
from stack.console.output.tables import short_id
from stack.console.points_in_time import unix_time_of
from stack.console.project_choice import project_here, root_option, stack_here
from stack.console.service_names import find_service
from stack.console.stack_or_services import named_services
from stack.console.terminal import one_line
from stack.deploy.secrets.hidden_values import bytes_without_hidden
from stack.engine.client import EngineClient
from stack.engine.log_lines import LogLine, in_order_of_time
from stack.engine.payloads import Json, Service, node_name, stack_in
from stack.engine_api.log_search import MOST_TEXT_BYTES
from stack.errors import NotDeployed, NotFound, StackError, UsageError
from stack.features.logs.matches import Matching, last_of_each_task, with_context
from stack.features.logs.search import LogSearch
from stack.help_layout import SectionedCommand

_LAST_LINES_S: Final = 1
"""How long --follow waits after the time of --until for lines that are still on their way."""

_MOST_CONTEXT: Final = 10_000

_CLOCK_SKEW_S: Final = 3600
"""The clocks of nodes may differ by so much, so --follow begins this long before its search."""


class _Format(msgspec.Struct, frozen=True):
    """The options of both commands."""

    follow: bool
    since: str
    until: str
    grep: tuple[str, ...]
    ignore_case: bool
    after_context: int
    before_context: int
    context: int
    first_failure: bool
    index: int
    tail: str
    timestamps: bool
    raw: bool
    joins_streams: bool = False  # the containers' standard error goes to standard output

    @property
    def matching(self) -> Matching:
        """What --grep and the options that go with it select."""
        return Matching(
            texts=tuple(filter(None, self.grep or ())),
            ignores_case=self.ignore_case,
            before=self.before_context or self.context,
            after=self.after_context or self.context,
        )


def _context_option(flags: str, where: str) -> Decorator:
    return click.option(
        *flags.split(),
        type=click.IntRange(0, _MOST_CONTEXT),
        default=0,
        metavar="N",
        help=f"With --grep, also show N lines {where} each match.",
    )


_options = option_group(
    "shown",
    _Format,
    click.option("-f", "--follow", is_flag=True, help="Follow the log output."),
    text_option(
        "--since TIME",
        "Show only lines since then: an age such as 10m or 1h30m, a date such as "
        "2026-01-31T19:00:00 (local time, unless it ends with Z or +01:00), or a Unix time.",
    ),
    text_option("--until TIME", "Show only lines up to then; TIME is as for --since."),
    repeated_option(
        "--grep TEXT",
        "Show only lines that contain this literal text. Repeatable, for any of them.",
    ),
    click.option(
        "-i", "--ignore-case", is_flag=True, help="Let --grep ignore the case of letters."
    ),
    _context_option("-A --after-context", "after"),
    _context_option("-B --before-context", "before"),
    _context_option("-C --context", "around"),
    click.option(
        "--first-failure",
        is_flag=True,
        help="Show only containers that failed first, without the repetitions of a crash loop.",
    ),
    index_option,
    click.option(
        "-n",
        "--tail",
        default="all",
        show_default=True,
        help="Number of lines to show from the end of each task's log. The removed containers of a"
        " service count as one log on each node.",
    ),
    click.option("-t", "--timestamps", is_flag=True, help="Show timestamps."),
    click.option(
        "--raw",
        "--no-log-prefix",
        is_flag=True,
        help="Do not prefix lines with their task, and do not say how containers ended.",
    ),
)


_SECTIONS = {
    "Options": ("--follow --tail --since --until --timestamps --first-failure --index"),
    "Searching": ("--grep --ignore-case --context --after-context --before-context"),
}


@click.command("logs", cls=SectionedCommand, sections=_SECTIONS, hidden=True)
@click.argument("name", metavar="SERVICE|TASK")
@_options
@no_color_option
@pass_client
def logs(client: EngineClient, name: str, *, shown: _Format) -> None:
    """Show the logs of a service or task.

    Lines are sorted by time, or printed as they arrive with --follow. What a container wrote to
    standard error is printed to standard error. Nodes keep the logs of removed containers, by
    default for a week; --follow shows these only with --since, --until or --grep.
    """
    _show(client, [_find(client, name)], shown)


@click.command("logs", cls=SectionedCommand, sections=_SECTIONS)
@click.argument("names", nargs=-1, metavar="[STACK|SERVICE|TASK]...")
@_options
@no_color_option
@pass_client
def stack_logs(client: EngineClient, names: tuple[str, ...], *, shown: _Format) -> None:
    """Show the logs of a stack, service or task; by default of the project in this directory.

    Lines are sorted by time, or printed as they arrive with --follow. What a container wrote to
    standard error is printed to standard output too. Nodes keep the logs of removed containers, by
    default for a week; --follow shows these only with --since, --until or --grep.
    """
    shown = msgspec.structs.replace(shown, joins_streams=True)
    _show(client, _targets(client, names), shown)


def _targets(client: EngineClient, names: Sequence[str]) -> list[_Target]:
    """Return what the arguments stand for, after two round trips for any number of them."""
    wanted = list(dict.fromkeys(names)) or [stack_here()]
    with client.reading_ahead(*(partial(client.stack_services, name) for name in wanted)):
        stacks = {name: client.stack_services(name) for name in wanted}
        for name in filter(stacks.get, wanted):
            if root_option("project_name") and named_services([name], lambda: client):
                stacks[name] = []  # the project's service wins over the stack of that name
        others = [name for name in names if name and not stacks[name]]
        lookups: list[Callable[[], object]] = [partial(client.service, name) for name in others]
        if any("_" not in name for name in others):  # it is no full name of a stack's service
            lookups.append(client.services)
        with client.reading_ahead(*lookups):
            targets = []
            for name, services in stacks.items():
                if services:
                    sources = [_source(service, is_whole_stack=True) for service in services]
                    targets.append(_Target([{"stack": name}], sources))
                elif names:
                    targets.append(_find(client, name))
                else:
                    error = StackError(f"nothing found in stack: {name}")
                    targets.append(_Target([{"stack": name}], [], error))
            return targets


def _source(service: Service, *, is_whole_stack: bool = False) -> _Source:
    spec = service["Spec"]
    has_terminal = _has_terminal(spec.get("TaskTemplate") or {})
    return _Source(f"services/{service['ID']}", has_terminal, stack_in(spec), is_whole_stack)


class _Source(NamedTuple):
    """The path of a log, and whether its lines lack frames as its containers have a terminal.

    Attributes:
        stack: that of a service, "" for none.
        is_whole_stack: the service was meant as a part of its stack.
        service_ids: those that are wanted of a stack's log; empty for all.
    """

    place: str
    has_terminal: bool = False
    stack: str = ""
    is_whole_stack: bool = False
    service_ids: frozenset[str] = frozenset()


class _Target(NamedTuple):
    """What an argument stands for.

    Attributes:
        meanings: the parameters of searches, of which the first that finds containers counts.
        sources: the same for Docker's routes.
        missing: the error if the cluster has no such thing now, and no node has kept its logs.
    """

    meanings: list[dict[str, str]]
    sources: list[_Source]
    missing: StackError | None = None


def _show(client: EngineClient, targets: list[_Target], shown: _Format) -> None:
    """Print the logs of all targets: sorted by time, or with --follow as they arrive."""
    since = unix_time_of("--since", shown.since, client.now_s)
    until = unix_time_of("--until", shown.until, client.now_s)
    shown = msgspec.structs.replace(shown, since=since, until=until)
    _check_matching(shown.matching)
    if shown.first_failure and shown.follow:
        raise UsageError("--first-failure shows containers that have ended: leave out --follow")
    follows = shown.follow and (not until or float(until) > client.now_s())
    sources = [source for target in targets for source in target.sources]
    if shown.index and sources and (len(sources) > 1 or sources[0].place.startswith("tasks/")):
        raise UsageError("--index: name exactly one service")
    wants_kept = not follows or bool(since or until or shown.matching.texts)
    if wants_kept:
        searched_s = client.now_s() if follows else 0
        printed = _search(client, targets, shown)
        if follows and sources:
            # A tail would skip lines of a task that has printed more than that since the search.
            is_only_new = shown.tail.isdecimal() and not int(shown.tail)
            rest = msgspec.structs.replace(shown, tail="0" if is_only_new else "all")
            if float(since or 0) < searched_s - _CLOCK_SKEW_S:
                rest = msgspec.structs.replace(rest, since=f"{searched_s - _CLOCK_SKEW_S:.0f}")
            _follow(client, sources, rest, printed)
        return
    if missing := next((target.missing for target in targets if target.missing), None):
        raise missing
    if shown.index:
        _check_replica(client, sources[0], shown.index)
    _follow(client, sources, shown, {})


def _check_matching(matching: Matching) -> None:
    if not (matching.texts or matching.is_plain):
        raise UsageError("--ignore-case and lines of context need a text: add --grep TEXT")
    for text in matching.texts:
        _check_text(text)


def _check_text(text: str) -> None:
    encoded = text.encode(errors="replace")
    if "\n" in text or len(encoded) > MOST_TEXT_BYTES or encoded.decode() != text:
        raise UsageError(f"--grep: write one line of UTF-8 with at most {MOST_TEXT_BYTES} bytes")


def _search(client: EngineClient, targets: list[_Target], shown: _Format) -> Mapping[str, str]:
    """Print what the nodes find, sorted by time, and then name the nodes that could not answer.

    Returns:
        The time of the newest line that was printed, by the ID of the task.
    """
    matching = shown.matching
    cuts_here = not matching.is_plain and shown.tail.isdecimal()  # the tail counts found lines
    query = {
        "since": shown.since or None,
        "until": shown.until or None,
        "grep": matching.texts[0] if matching.texts and matching.is_plain else None,
        "slot": shown.index or None,
        "tail": "all" if cuts_here else shown.tail,
        "all": int(bool(shown.since or shown.until or matching.texts)),
        "first-failure": int(shown.first_failure),
    }
    search = LogSearch(client, query, has_ends=matching.is_plain and not shown.raw)

    def read(target: _Target) -> Iterator[list[LogLine]]:
        searched_before = search.searched
        for meaning in target.meanings:
            yield from search.read(meaning)
            if search.searched > searched_before:
                return
        if target.missing and not shown.first_failure:
            raise target.missing
        if shown.index and target.sources:
            _check_replica(client, target.sources[0], shown.index)

    try:
        log: Iterable[list[LogLine]] = chain.from_iterable(map(read, targets))
        if not matching.is_plain:
            log = with_context(log, matching)
        if cuts_here:
            log = last_of_each_task(log, min(int(shown.tail), sys.maxsize))
        _print(client, in_order_of_time(log), shown, search.names)
        if shown.first_failure and not search.searched:
            raise StackError(
                "no log of a first failure was found: run 'stack logs' without --first-failure"
            )
    finally:
        print_warnings([search.errors[node] for node in sorted(search.errors)])
    return search.newest


def _follow(
    client: EngineClient,
    sources: list[_Source],
    shown: _Format,
    printed: Mapping[str, str],
) -> None:
    """Follow the logs on Docker's routes; that ends at the time of --until, if that is given.

    `printed` has the times up to which a search has printed the lines of tasks.
    """
    began_s = client.now_s() if shown.until else 0

    def read(source: _Source) -> Iterator[list[LogLine]]:
        has_times = shown.timestamps or bool(shown.until or printed)
        query = {
            "stdout": 1,
            "stderr": 1,
            "details": 1,
            "names": 1,
            "services": ",".join(sorted(source.service_ids)) or None,
            "follow": 1,
            "timestamps": int(has_times),
            "tail": shown.tail,
            "since": shown.since or None,
        }
        framed = not source.has_terminal
        request = partial(client.logs, source.place, framed=framed, timestamps=has_times)
        log = request(query)
        if shown.until:
            whole = {**query, "follow": 0, "tail": "all"}
            if shown.tail == "0":
                whole["since"] = f"{max(began_s, float(shown.since or 0)):.9f}"
            left_s = float(shown.until) - began_s + _LAST_LINES_S
            log = followed_until(log, left_s, partial(request, whole))
        if source.service_ids:  # a leader of 0.7.0 sends all services
            log = of_services(log, source.service_ids)
        if printed:
            log = after(log, printed)
        if shown.index:
            log = of_replica(client, log, shown.index)
        if not shown.matching.is_plain:
            log = with_context(log, shown.matching)
        elif shown.matching.texts:
            log = containing(log, shown.matching.texts[0])
        yield from before(log, float(shown.until)) if shown.until else log

    if not shown.index:  # that is about one service, also if the stack gets another one
        sources = _joined_by_stack(sources)
    if len(sources) == 1:
        _print(client, read(sources[0]), shown)
    else:
        threads = ThreadPoolExecutor(len(sources))
        try:
            running = [threads.submit(_print, client, read(one), shown) for one in sources]
            for one in wait(running, return_when=FIRST_EXCEPTION).done:
                one.result()
        finally:  # the threads end with the process
            threads.shutdown(wait=False, cancel_futures=True)


def _joined_by_stack(sources: Iterable[_Source]) -> list[_Source]:
    """Replace the services of each stack with the log of that stack, which is one connection."""
    joined = []
    stack_of = attrgetter("stack")
    for stack, group in groupby(sorted(sources, key=stack_of), key=stack_of):
        members = list(group)
        place = f"stacks/{quote(stack, safe='')}"
        if any(member.is_whole_stack for member in members):
            joined.append(_Source(place))
        elif stack and len(members) > 1:
            ids = frozenset(member.place.removeprefix("services/") for member in members)
            joined.append(_Source(place, service_ids=ids))
        else:
            joined += members
    return joined


def _check_replica(client: EngineClient, source: _Source, index: int) -> None:
    """Refuse --index unless a service has such a replica."""
    service_id = source.place.removeprefix("services/")
    if not any(task.get("Slot") == index for task in client.tasks({"service": service_id})):
        name = client.service(service_id)["Spec"]["Name"]
        raise StackError(f"--index: {name} has no replica {index}: see 'stack service ps {name}'")


def _print(
    client: EngineClient,
    log: Iterable[list[LogLine]],
    shown: _Format,
    names: Mapping[str, str] | None = None,
) -> None:
    """Print batches of lines, by default each to the stream that its container wrote it to.

    Long lines arrive in parts, of which only the first gets the task's name and the timestamp.
    Without `names`, the tasks that the server has not named are looked up in the cluster.
    """
    prefixes: dict[str, bytes] = {}  # by the ID of the task
    unfinished: tuple[str, bool] | None = None  # the task and stream whose last line has no end yet
    origin_of = attrgetter("task_id", "is_error", "is_remark")
    for batch in log:
        for (task_id, is_error, is_remark), lines in groupby(batch, key=origin_of):
            is_joined = shown.joins_streams and not is_remark
            is_line_start = unfinished != (task_id, is_error)
            parts = [b"\n"] if is_joined and unfinished and is_line_start else []
            for line in lines:
                if is_line_start:
                    if not shown.raw and task_id not in prefixes:
                        name = _task_name(client, line) if names is None else names[task_id]
                        prefixes[task_id] = f"{one_line(name)} | ".encode()
                    parts.append(prefixes.get(task_id, b""))
                    if shown.timestamps:
                        parts.append(f"{line.timestamp} ".encode())
                parts.append(line.text)
                is_line_start = line.text.endswith(b"\n")
            unfinished = None if is_line_start else (task_id, is_error)
            out = sys.stderr if is_error and not is_joined else sys.stdout
            out.buffer.write(bytes_without_hidden(b"".join(parts)))  # for `stack up`
            out.flush()


def _find(client: EngineClient, name: str) -> _Target:
    """Return the service or task of a name, or else what the name may have meant earlier."""
    try:
        service = find_service(client, name, in_any_stack=True)
    except NotDeployed as error:
        return _Target(_in_project(name), [], error)
    except NotFound as error:
        with suppress(NotFound):
            task = client.task(name)
            source = _Source(f"tasks/{task['ID']}", _has_terminal(task.get("Spec") or {}))
            return _Target([{"name": task["ID"]}], [source])
        error.args = (f"service or task {name} not found",)
        return _Target([*_in_project(name), {"name": name}] if name else [], [], error)
    return _Target([{"service": service["Spec"]["Name"]}], [_source(service)])


def _in_project(name: str) -> list[dict[str, str]]:
    """Return the search for a service of the current project, if there is a project."""
    with suppress(UsageError):
        if stack := project_here():
            return [{"service": f"{stack}_{name}"}]
    return []


def _has_terminal(template: Json) -> bool:
    return bool((template.get("ContainerSpec") or {}).get("TTY"))


def _task_name(client: EngineClient, line: LogLine) -> str:
    """Return the names of a line's task and node: "web.1@h2"."""
    if line.name:
        return line.name
    with suppress(NotFound):
        found = client.task(line.task_id)
        service = client.service(found["ServiceID"])["Spec"]["Name"]
        node = node_name(client.node(line.node_id))
        return f"{service}.{found.get('Slot') or line.node_id}@{node}"
    # The task has left the history, or its service or node is gone: IDs replace the missing names.
    task = line.task_id
    node = line.node_id
    if line.service_id:
        with suppress(NotFound):
            task = f"{client.service(line.service_id)['Spec']['Name']}.{short_id(task)}"
    with suppress(NotFound):
        node = node_name(client.node(node))
    return f"{task}@{node}"
