"""Random input for everything that clients and files can reach, with the properties to check.

A target is a strategy for inputs and a check. The check calls the product's own functions, passes
over their documented errors, and fails for any other. `scripts/fuzz` runs targets for minutes, and
`tests/unit/test_random_input.py` some cases of each.
"""

import asyncio
import contextlib
import copy
import json
import signal
import time
import types
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from cluster.api.convert.services import service_json
from cluster.api.filters import Filters
from cluster.api.payloads import secrets_configs, stacks, swarm
from cluster.api.payloads.decoding import decode_body, parse_body
from cluster.api.payloads.networks import decode_network_request, decode_network_spec
from cluster.api.payloads.services import decode_service_spec
from cluster.api.query import object_version, read_timestamp
from cluster.api.routes.tokens import TokenBody, timestamp_of
from cluster.api.transport.http_framing import Head, MalformedMessage, MessageScanner
from cluster.ca.chain import certificates_in
from cluster.ca.join_token import parse_join_token
from cluster.commands.deployments.stacks import deploy_stack
from cluster.commands.networks import create_network
from cluster.commands.secrets_configs import create_file
from cluster.commands.services import create_service, update_service
from cluster.engine.api_version import parse_version, split_path
from cluster.errors import ClusterError
from cluster.features.registry.manifest import read_manifest, read_platform
from cluster.model.cluster import ClusterSpec
from cluster.model.ids import ConfigId, NetworkId, SecretId
from cluster.model.images.registry_login import decode_registry_auth
from cluster.model.networks.network import NetworkSpec
from cluster.model.nodes import constraint
from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
from cluster.model.services.service import ServiceSpec
from cluster.model.tasks import task_templates
from cluster.network.names.dns_message import parse_query
from cluster.rpc.client_hello import NotTls, record_bytes, server_name
from cluster.rpc.join_messages import REQUESTS, RESPONSES, InvalidFrame, read_frame
from stack.compose.env_file import read_env_text, read_raw_env_text
from stack.compose.loader import load
from stack.compose.render import escaped, render
from stack.compose.resolve import resolve
from stack.compose.shell_words import split_words
from stack.compose.source import Source, SourceFile
from stack.compose.tree import to_plain
from stack.compose.yaml_reader import read_yaml
from stack.console.output.row_templates import check_template
from stack.engine_api.durations import duration_ns
from stack.engine_api.redaction import redacted, without_values
from stack.engine_api.volume_archive import ArchiveReader, ArchiveWriter, DamagedArchive
from stack.errors import StackError
from tests.compat.memory_node import counting_ids
from tests.support.all_routes import ROUTES
from tests.support.growth import seconds_of
from tests.support.memory_store import MemoryStore
from tools.support.builders import make_network, make_node

Json = dict[str, Any]

MOST_S = 1.0
"""The processor's time for one case."""

HANGS_S = 20
"""After which a case is given up."""

VERSION = parse_version("1.44")


class Target(NamedTuple):
    """Something that reads input: a strategy for inputs, and what must hold for each."""

    inputs: st.SearchStrategy[Any]
    check: Callable[[Any], object]


class TooSlow(Exception):
    """A case took longer than allowed."""


# -- inputs


_PLAIN = ["a", "b1", "A", "0", "7", "99999999999999999999", "-", "_", ".", "/", ":", " ", "=", ","]
_SPECIAL = ["\n", "\t", '"', "'", "\\", "{", "}", "[", "]", "(", ")", "$", "%", "@", "*", "#", "|"]
_ODD = ["\0", "\x1b", "\r", "é", "\u202e", "\ufeff", "😀", "..", "//", "{{", "}}", "${", ":-", "<<"]
_TIMES = st.sampled_from([1, 1, 1, 1, 1, 2, 3, 60, 5000])


def texts(*words: str) -> st.SearchStrategy[str]:
    """Texts of such words, of letters that mean something somewhere, and of long runs of both."""
    pieces = st.sampled_from([*words, *words, *_PLAIN, *_SPECIAL, *_ODD])
    runs = st.tuples(pieces, _TIMES).map(lambda run: run[0] * run[1])
    return st.lists(runs | st.sampled_from(words or ("a",)), max_size=12).map("".join)


def changed(files: Sequence[Path], *words: str) -> st.SearchStrategy[str]:
    """Texts of files in which some parts are replaced."""
    changes = st.lists(
        st.tuples(st.integers(0, 2000), st.sampled_from([0, 1, 9, 80]), texts(*words))
    )
    return st.tuples(st.sampled_from([file.read_text() for file in files]), changes).map(_changed)


def _changed(given_one: tuple[str, list[tuple[int, int, str]]]) -> str:
    text, changes = given_one
    for place, length, part in changes[:3]:
        at = place % (len(text) + 1)
        text = text[:at] + part + text[at + length :]
    return text


def replaced(trees: Sequence[Any], values: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    """Trees of plain values in which some members, at any depth, are others."""
    place = st.lists(st.integers(0, 30), min_size=1, max_size=6)
    changes = st.lists(st.tuples(place, values), max_size=3)
    return st.tuples(st.sampled_from(trees), changes).map(_replaced)


def _replaced(given_one: tuple[Any, list[tuple[list[int], Any]]]) -> Any:
    tree, changes = copy.deepcopy(given_one[0]), given_one[1]
    for place, value in changes:
        parent, key = {"": tree}, ""
        for step in place:
            inner = parent[key]
            if not isinstance(inner, dict | list) or not inner:
                break
            parent, key = (
                inner,
                [*(inner if isinstance(inner, dict) else range(len(inner)))][step % len(inner)],
            )
        if parent is not tree or key:
            parent[key] = value
    return tree


_TEXTS = st.sampled_from(["a", "b", "web", "1", "/a", "10.0.0.0/24", "{{.Task.Slot}}"]) | texts()
_NUMBERS = st.integers(-2, 9) | st.sampled_from([2**31, 2**63, 2**64, 10**40])
_DEEP = "@deep@"
_JUNK = st.one_of(
    st.none(), st.booleans(), _NUMBERS, st.floats(allow_nan=False, allow_infinity=False), _TEXTS,
    st.just(_DEEP), st.lists(_TEXTS, max_size=2), st.dictionaries(_TEXTS, _TEXTS, max_size=2),
)  # fmt: skip


def values_of(kind: Any) -> st.SearchStrategy[Any]:
    """Plain values for a member of a type, and now and then others."""
    return st.integers(0, 30).flatmap(lambda chance: _JUNK if chance == 30 else _fitting(kind))


def _fitting(kind: Any) -> st.SearchStrategy[Any]:
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if isinstance(kind, typing.NewType):
        return _fitting(kind.__supertype__)
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        members = {f.encode_name: values_of(f.type) for f in msgspec.structs.fields(kind)}
        return st.fixed_dictionaries({}, optional=members)
    if origin is typing.Annotated:
        return _fitting(arguments[0])
    if origin is typing.Literal:
        return st.sampled_from(arguments)
    if origin in (typing.Union, types.UnionType):
        return st.one_of(*(_fitting(one) for one in arguments if one is not types.NoneType))
    if origin is tuple:
        return st.lists(values_of(arguments[0]), max_size=3)
    if origin is Mapping:
        return st.dictionaries(_TEXTS, values_of(arguments[1]), max_size=3)
    known = {bool: st.booleans(), int: _NUMBERS, float: st.floats(0, 2), str: _TEXTS}
    return known.get(kind, _JUNK)


def bodies(kind: Any) -> st.SearchStrategy[bytes]:
    """Bodies of requests with members of a structure."""
    return values_of(kind).map(_body) | texts("{", "}", '"a":').map(str.encode)


def _body(tree: Any) -> bytes:
    return json.dumps(tree).replace(f'"{_DEEP}"', 3000 * "[" + 3000 * "]").encode()


# -- what must hold


def _decodes(decode: Callable[[bytes], object]) -> Callable[[bytes], None]:
    """Return a check that only the cluster's own errors refuse a body."""

    def check(body: bytes) -> None:
        with contextlib.suppress(ClusterError):
            decode(body)

    return check


def _reads(*errors: type[Exception], by: Callable[[Any], object]) -> Callable[[Any], None]:
    """Return a check that an input is read, or refused with one of these errors."""

    def check(given_one: Any) -> None:
        with contextlib.suppress(*errors):
            by(given_one)

    return check


def _store() -> MemoryStore:
    ingress = make_network("ingress", subnet="10.255.0.0/16", is_ingress=True)
    return MemoryStore(ingress, make_network("a", subnet="10.0.1.0/24"), make_node("b"))


def _check_service(tree: Any) -> None:
    """What the API accepts it also shows, also to read-only tokens, and accepts again."""
    store = _store()
    if isinstance(tree, dict):  # or nearly all would lack these
        template = tree.setdefault("TaskTemplate", {})
        if isinstance(template, dict):
            container = template.setdefault("ContainerSpec", {})
            if isinstance(container, dict):
                container.setdefault("Image", "a")
    try:
        spec = decode_service_spec(_body(tree), VERSION)
        accepted = store.commit(lambda tx: create_service(tx, spec, counting_ids()))
    except ClusterError:
        return
    service = store.view().service(accepted.service_id)
    assert service is not None
    shown = msgspec.json.decode(msgspec.json.encode(service_json(service, store.view())))
    without_values(shown)
    again = decode_service_spec(msgspec.json.encode(shown["Spec"]), VERSION)
    version = service.meta.version
    store.commit(lambda tx: update_service(tx, service.id, version, again))
    after = store.view().service(service.id)
    assert after is not None
    assert after.spec == service.spec, "what was read changes nothing"


def _create(command: Callable[..., object], decode: Callable[[bytes], Any], new_id: Any) -> Any:
    def check(body: bytes) -> None:
        with contextlib.suppress(ClusterError):
            spec = decode(body)
            _store().commit(lambda tx: command(tx, spec, new_id))

    return check


def _file_spec(kind: type[Any]) -> Callable[[bytes], Any]:
    return lambda body: secrets_configs.file_spec_of(parse_body(body), kind)


def _deploy(body: bytes) -> None:
    with contextlib.suppress(ClusterError):
        wanted = stacks.decode_deployment(body, VERSION)
        _store().commit(lambda tx: deploy_stack(tx, "shop", wanted, counting_ids()))


def _network(body: bytes) -> NetworkSpec:
    tree = parse_body(body)
    decode_network_request(tree)
    return decode_network_spec(tree)


def _check_framing(parts: list[bytes]) -> None:
    """Where messages end does not depend on how their bytes arrive, and none is lost."""
    whole = b"".join(parts)
    assert _scanned(parts) == _scanned([whole])
    assert _scanned([whole[at : at + 1] for at in range(len(whole))]) == _scanned([whole])


def _scanned(parts: list[bytes]) -> tuple[list[bytes], bytes, bool]:
    scanner, heads, body = MessageScanner(), [], b""
    is_malformed = False
    for number, part in enumerate(parts):
        try:
            for one in scanner.feed(part):
                if isinstance(one, Head):
                    heads.append(one.raw)
                else:
                    body += one
        except MalformedMessage:
            body += scanner.rest() + b"".join(parts[number + 1 :])
            is_malformed = True
            break
    else:
        body += scanner.rest()
    assert len(b"".join(heads)) + len(body) == sum(map(len, parts))
    return heads, body, is_malformed


def _check_archive(parts: list[bytes]) -> None:
    """An archive is read as it was written, and not at all if a byte differs."""
    writer, content = ArchiveWriter(), b"".join(parts)
    writer.add(content)
    whole = content + writer.trailer()
    for data, is_whole in ((whole, True), (whole[:-1], False), (content, False)):
        reader, found = ArchiveReader(), b""
        for start in range(0, len(data), 700):
            found += reader.feed(data[start : start + 700])
        try:
            reader.check()
        except DamagedArchive:
            assert not is_whole
        else:
            assert is_whole
            assert found == content


def _hello(data: bytes) -> None:
    with contextlib.suppress(NotTls):
        record_bytes(data[:5].ljust(5, b"\0"))
    with contextlib.suppress(NotTls):
        server_name(data)


def _join(data: bytes) -> None:
    async def read(decoder: msgspec.msgpack.Decoder[Any]) -> None:
        reader = asyncio.StreamReader()
        reader.feed_data(len(data).to_bytes(4, "big") + data)
        reader.feed_eof()
        with contextlib.suppress(InvalidFrame):
            await read_frame(reader, decoder)

    asyncio.run(read(REQUESTS))
    asyncio.run(read(RESPONSES))


def _check_redaction(text: str) -> None:
    """A secret that an option names does not show, wherever it stands."""
    redacted([text, *text.split()])
    assert "hush" not in redacted(f"{text} --password=hush")
    without_values({"Labels": {"a": text}, "Env": [text]})


def _filters(text: str) -> None:
    filters = Filters.parse(text, ("a", "label", "name"))
    filters.labels_fit("label", {"a": "b"})
    filters.one_is_part_of("name", "web")
    filters.flag("a")


def _path(text: str) -> None:
    version, path = split_path(text)
    ROUTES.find("GET", path)
    ROUTES.find("POST", path)
    read_timestamp("since", text)
    object_version({"version": text}, "service")
    if version is not None:
        parse_version(version)


def _check_compose(text: str) -> None:
    """A compose file is loaded and shown, or refused."""
    with contextlib.suppress(StackError):
        load(_source(text), "shop")
        escaped(render(resolve(_source(text)).root, extensions=True))


def _tree(file: Path) -> Any:
    try:
        return to_plain(read_yaml(file.read_bytes(), file.name)[0])
    except StackError, IndexError:
        return {}


def _source(text: str) -> Source:
    files = (SourceFile("a.yml", text.encode()),)
    values = {"A": "1", "LONG": 500_000 * "x"}
    return Source(files, "/srv/shop", values, "/home/u", lambda _path: b"A=b")


def _check_env(text: str) -> None:
    with contextlib.suppress(StackError):
        read_raw_env_text(text, "a", {"a": "b"}.get)
    with contextlib.suppress(StackError):
        values = read_env_text(text, "a", {"A": "1"}, warn=lambda _: None)
        quoted = "".join(f"{name}='{_quoted(value)}'\n" for name, value in values.items())
        assert read_env_text(quoted, "b", {}, warn=lambda _: None) == values


def _quoted(text: str) -> str:
    return text.replace("'", "\\'")


def _template(text: str) -> None:
    task_templates.check("{{" + text, "Env")
    task_templates.check_file(text.encode(), "config", is_secret=True)


_COMPOSE = (
    "services:\n", "  web:\n", "    image: i\n", "    ports: ['80']\n", "    environment: {A: $A}\n",
    "    ports:\n", "    - ", "volumes:\n", "networks:\n", "configs:\n", "{a: b}", "&a ", "*a", "[*a,*a]",
    "    <<: *a\n", "    extends: {service: web}\n", "    deploy: ", "    command: ", "${A:-", "$LONG",
    "    healthcheck: ", "!reset ", "? ", "| ", "> ", "80-90:80-90", "1h2m3s", "./a:/b", "null", "\n  ",
)  # fmt: skip
_CORPUS = sorted((Path(__file__).parents[1] / "compat" / "compose").rglob("*.yml"))
_HTTP = (
    b"GET / HTTP/1.1\r\n", b"Host: a\r\n", b"\r\n", b"Content-Length: 3\r\n", b"abc", b"5\r\nabcde\r\n",
    20_000 * b"\r\n", b"Transfer-Encoding: chunked\r\n", b"0\r\n", b"\r", b"\n", b"Content-Length: -1\r\n", b"f;a=b\r\n",
)  # fmt: skip
_JOIN = (b"\xa7root-ca", b"\xabget-root-ca")
_BYTES = st.binary(max_size=300) | texts().map(str.encode)

TARGETS: Mapping[str, Target] = {
    "services": Target(_fitting(ServiceSpec), _check_service),
    "stacks": Target(bodies(vars(stacks)["_Deployment"]), _deploy),
    "networks": Target(
        values_of(NetworkSpec).map(_body), _create(create_network, _network, NetworkId("n"))
    ),
    "secrets": Target(
        bodies(SecretSpec),
        _create(create_file, _file_spec(SecretSpec), SecretId("s")),
    ),
    "configs": Target(
        bodies(ConfigSpec),
        _create(create_file, _file_spec(ConfigSpec), ConfigId("c")),
    ),
    "nodes": Target(bodies(vars(swarm)["_NodeSpecBody"]), _decodes(swarm.decode_node_spec)),
    "cluster": Target(bodies(ClusterSpec), _decodes(swarm.decode_cluster_spec)),
    "new clusters": Target(
        bodies(vars(swarm)["_InitBody"]), _decodes(lambda body: swarm.decode_init(body, VERSION))
    ),
    "imported roots": Target(
        bodies(vars(swarm)["_UpdateBody"]), _decodes(swarm.decode_imported_root)
    ),
    "tokens": Target(
        bodies(TokenBody), _decodes(lambda body: timestamp_of(decode_body(body, TokenBody).until))
    ),
    "backups": Target(bodies(vars(swarm)["_BackupBody"]), _decodes(swarm.decode_backup)),
    "registry logins": Target(texts("e30=", "eyJ"), _reads(ClusterError, by=decode_registry_auth)),
    "filters": Target(
        texts('{"label":', '["a=b"]', '{"a":true}', "}"), _reads(ClusterError, by=_filters)
    ),
    "paths": Target(
        texts("/v1.44", "/services/", "/images/", "/json").map(lambda text: f"/{text}"),
        _reads(ClusterError, by=_path),
    ),
    "framing": Target(st.lists(st.sampled_from(_HTTP) | _BYTES, max_size=12), _check_framing),
    "archives": Target(st.lists(_BYTES, max_size=4), _check_archive),
    "manifests": Target(
        bodies(vars(__import__("cluster.features.registry.manifest", fromlist=["_"]))["_Content"]),
        _reads(ClusterError, by=lambda body: (read_platform(body), read_manifest(body))),
    ),
    "first bytes": Target(_BYTES.map(lambda data: b"\x16\x03\x01\x00\xff\x01" + data), _hello),
    "join messages": Target(
        _BYTES
        | st.sampled_from([b"\x82\xa4type" + name + b"\xa1x" + 60_000 * b"\x91" for name in _JOIN]),
        _join,
    ),
    "names to look up": Target(
        _BYTES.map(lambda data: b"\0\1\1\0\0\1\0\0\0\0\0\0" + data), parse_query
    ),
    "join tokens": Target(texts("SWMTKN-1-"), _reads(ClusterError, by=parse_join_token)),
    "certificates": Target(
        texts("-----BEGIN CERTIFICATE-----\n", "-----END CERTIFICATE-----\n"), certificates_in
    ),
    "constraints": Target(
        texts("node.labels.a", "==", "!=", "node.ip"),
        _reads(ClusterError, by=lambda text: constraint.parse(text).matches(make_node("a"))),
    ),
    "secrets in texts": Target(
        texts("curl -u ", "mysql -p", " --password ", "token=", "://", "pass"), _check_redaction
    ),
    "templates": Target(
        texts(
            ".Task.Slot", "if ", "range ", "end", "printf ", '"%9d"', "$a", ":=", "index ", "}}{{"
        ),
        _reads(ClusterError, by=_template),
    ),
    "forms of lists": Target(
        texts("{{.Name}}", "table ", "json ", "{{", "}}"), _reads(StackError, by=check_template)
    ),
    "compose files": Target(texts(*_COMPOSE) | changed(_CORPUS, *_COMPOSE), _check_compose),
    "compose values": Target(
        replaced([_tree(file) for file in _CORPUS], _JUNK | texts(*_COMPOSE)).map(
            lambda tree: _body(tree).decode()
        ),
        _check_compose,
    ),
    "files with variables": Target(
        texts("A=", "B=$A\n", "C=${A:-", "export ", "'", '"', " #", "\n"), _check_env
    ),
    "durations": Target(texts("1h", "2m", "3.5s", "us"), _reads(ValueError, by=duration_ns)),
    "commands": Target(texts("a ", "'", '"', "\\"), _reads(ValueError, StackError, by=split_words)),
}


# -- runs


def run(target: Target, number: int, examples: int) -> None:
    """Try so many inputs that follow from a seed.

    Raises:
        Exception: whatever a check fails with, for the smallest input that was found.
    """

    @seed(number)
    @settings(
        max_examples=examples,
        database=None,
        deadline=None,
        derandomize=False,
        suppress_health_check=list(HealthCheck),
        phases=(Phase.generate, Phase.shrink),
        print_blob=False,
    )
    @given(target.inputs)
    def check(given_one: Any) -> None:
        with _time_limit():
            took_s = seconds_of(lambda: target.check(given_one))
        if took_s > MOST_S:
            again_s = seconds_of(lambda: target.check(given_one))
            if again_s > MOST_S:
                raise TooSlow(f"{again_s:.1f} s")

    check()


@contextlib.contextmanager
def _time_limit() -> Iterator[None]:
    def stop(_signal: int, _frame: types.FrameType | None) -> None:
        raise TooSlow(f"no end after {HANGS_S} s")

    before, began = signal.signal(signal.SIGALRM, stop), time.monotonic()
    left, _ = signal.setitimer(signal.ITIMER_REAL, HANGS_S)
    try:
        yield
    finally:
        passed = time.monotonic() - began
        signal.setitimer(signal.ITIMER_REAL, max(left - passed, 0.001) if left else 0)
        signal.signal(signal.SIGALRM, before)
