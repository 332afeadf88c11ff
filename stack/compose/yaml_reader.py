"""Parses YAML into trees that keep line numbers, with the scalar types of go-yaml v3.

PyYAML resolves scalars by YAML 1.1, unlike Docker's tools: ``yes`` would become a boolean,
``22:22`` a base-60 number, ``1e3`` a string.  So only its (C) parser is used, and plain scalars are
resolved here by the rules of go-yaml.

This module matches text of the YAML library.
"""

import binascii
import re
from typing import Any, NamedTuple

import yaml
from yaml import nodes
from yaml.composer import Composer, ComposerError
from yaml.error import YAMLError
from yaml.events import AliasEvent
from yaml.reader import Reader, ReaderError

from stack.compose.budget import MAX_CHARACTERS, Budget, Size
from stack.compose.odd_blanks import BLANKS, odd_blank
from stack.compose.tree import (
    DATE,
    OVERRIDE,
    RESET,
    Entry,
    Mapping,
    Mark,
    Node,
    Scalar,
    ScalarValue,
    Sequence,
    fail,
)
from stack.engine_api.text_files import SAVE_AS_UTF_8
from stack.errors import ComposeError
lazy from stack.compose.yaml_errors import syntax_error  # its patterns take time to compile

MAX_EXPANDED_NODES = 60_000
"""Maximum number of nodes in a document with aliases expanded: a guard against alias bombs."""

MAX_DEPTH = 100
"""Maximum nesting of mappings and lists, with aliases expanded."""

_PLAIN = "plain"
_LOST_WORD = re.compile(r"&|[ \t]+#[^\s#]+\s*$")
"""In the place of an empty value: an anchor, or a comment that looks like a value, as #fff."""
_STANDARD_TAGS = ("str", "int", "float", "bool", "null", "binary", "timestamp", "seq", "map")
_KNOWN_TAGS = {_PLAIN, RESET, OVERRIDE, *(f"tag:yaml.org,2002:{one}" for one in _STANDARD_TAGS)}


_BASE: Any = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
"""With the parser of libyaml, or the one in Python where PyYAML was built without that."""


def read_yaml(text: str | bytes, file: str, budget: Budget | None = None) -> list[Node]:
    """Parse all documents of a YAML stream, without empty ones.

    `budget` is that of the project; by default, the file is a project by itself.

    Raises:
        ComposeError: invalid YAML, or YAML that a compose file must not have: a key that is not a
            string, a duplicate key, a recursive anchor, an alias bomb.
    """
    if isinstance(text, bytes):
        text = _decoded(text, file)
    budget = budget or Budget()
    budget.spend(Size(values=0, characters=len(text)), Mark(file))
    try:
        try:
            return _documents(_Loader, text, file, budget)
        except ComposerError as error:
            if not (error.context or error.problem or "").startswith("found duplicate anchor"):
                raise
        return _documents(_RepeatedAnchorLoader, text, file, budget)
    except YAMLError as error:
        raise syntax_error(error, file, text) from None


def _decoded(content: bytes, file: str) -> str:
    """Return the text that the library reads in a file, as marks and errors need its lines."""
    try:
        text: str = _Decoder(content).prefix(len(content) + 1)
    except ReaderError as error:
        line = content[: error.position].decode(error.encoding).count("\n") + 1
        problem = f"not valid {error.encoding.upper()}: {SAVE_AS_UTF_8}"
        raise fail(Mark(file, line), "", problem) from None
    return text.removeprefix("\ufeff").removesuffix("\0")  # the reader marks the end so


class _Decoder(Reader):
    """PyYAML's reader of bytes, which knows byte order marks and UTF-16."""

    def check_printable(self, data: str) -> None:
        """Leave control characters to the parser, whose errors get a line."""


def _documents(loader_type: type[_Loader], text: str, file: str, budget: Budget) -> list[Node]:
    loader = loader_type(text)
    builder = _TreeBuilder(file, text)
    documents: list[Node] = []
    try:
        while loader.check_node():
            root, size = builder.build(loader.get_node())
            budget.spend_on_document(size, root.mark)
            if not (isinstance(root, Scalar) and root.value is None):
                documents.append(root)
    except RecursionError:
        raise ComposeError(f"{file}: nested more than {MAX_DEPTH} deep") from None
    finally:
        loader.dispose()
    return documents


class _Loader(_BASE):  # type: ignore[misc]  # chosen at run time: the C parser where it is built
    """PyYAML's parser without its resolution of plain scalars."""

    def resolve(self, kind: type[nodes.Node], value: str | None, implicit: Any) -> str:
        """Return the tag of a node without one in the file; plain scalars get one of our own."""
        if kind is nodes.ScalarNode and value is not None:
            return _PLAIN if implicit[0] else "tag:yaml.org,2002:str"
        return "tag:yaml.org,2002:seq" if kind is nodes.SequenceNode else "tag:yaml.org,2002:map"


class _LatestAnchors(Composer):
    """PyYAML's composer in Python, which lets a later anchor replace an earlier one."""

    def compose_node(self, parent: nodes.Node | None, index: Any) -> nodes.Node:
        """Compose a node; aliases after it mean this one if they have its anchor."""
        if not self.check_event(AliasEvent):  # type: ignore[attr-defined]  # of the parser
            self.anchors.pop(self.peek_event().anchor, None)  # type: ignore[attr-defined]
        return super().compose_node(parent, index)


class _RepeatedAnchorLoader(_LatestAnchors, _Loader):
    """For files that define an anchor again, which the C composer refuses; slower."""

    def __init__(self, text: str) -> None:
        _BASE.__init__(self, text)
        self.anchors: dict[str, nodes.Node] = {}


class _Built(NamedTuple):
    """A mapping or list that aliases may repeat."""

    node: Node
    size: Size


class _TreeBuilder:
    """Converts the parser's nodes of one file to trees; a shared mapping or list stays shared."""

    def __init__(self, file: str, text: str) -> None:
        self._file = file
        self._lines = text.splitlines()
        self._built: dict[int, _Built] = {}  # by the `id` of the parser's node
        self._depths: dict[int, int] = {}  # of the same, by the `id` of our node
        self._open: set[int] = set()
        self._may_have_aliases = "&" in text
        self._aliased: set[int] = set()
        self._size = 0  # nodes so far, with aliases expanded
        self._characters = 0  # of their keys and texts

    def build(self, root: nodes.Node) -> tuple[Node, Size]:
        """Convert a document. Its nodes are known by `id`, which is unique only while they live."""
        self._built = {}
        self._depths = {}
        self._size = 0
        self._characters = 0
        self._aliased = _aliased_nodes(root) if self._may_have_aliases else set()
        node = self._node(root)
        return node, Size(self._size, self._characters)

    def _node(self, source: nodes.Node) -> Node:
        if isinstance(source, nodes.ScalarNode) and len(self._open) < MAX_DEPTH:
            self._size += 1
            self._count_text(source)
            return self._scalar(source)
        if known := self._built.get(id(source)):
            self._size += known.size.values
            self._characters += known.size.characters
            return known.node
        mark = self._mark(source)
        if id(source) in self._open:
            raise fail(mark, "", "recursive anchor")
        if len(self._open) >= MAX_DEPTH:
            raise fail(mark, "", f"nested more than {MAX_DEPTH} deep")
        size_before = self._size
        characters_before = self._characters
        self._size += 1
        self._open.add(id(source))
        built: Sequence | Mapping
        if isinstance(source, nodes.SequenceNode):
            items = tuple([self._node(child) for child in source.value])
            built = Sequence(items, mark, _own_tag(source))
        else:
            assert isinstance(source, nodes.MappingNode)
            built = self._mapping(source, mark)
        size = self._size - size_before
        if size > MAX_EXPANDED_NODES:
            raise fail(
                mark,
                "",
                f"more than {MAX_EXPANDED_NODES} values, with aliases expanded",
            )
        self._open.discard(id(source))
        self._built[id(source)] = _Built(built, Size(size, self._characters - characters_before))
        self._check_depth(built)
        return built

    def _count_text(self, source: nodes.Node) -> None:
        """Count a key or value before it is converted, which each of its aliases does again."""
        if isinstance(source, nodes.ScalarNode):
            self._characters += len(source.value)
        if self._characters > MAX_CHARACTERS:
            Budget().spend(Size(self._size, self._characters), self._mark(source))

    def _check_depth(self, built: Sequence | Mapping) -> None:
        """Note how deep a new node is, and refuse one that aliases have made too deep."""
        if isinstance(built, Sequence):
            children = built.items
        else:
            children = tuple(entry.value for entry in built.entries.values())
        depth = 1 + max((self._depths.get(id(child), 0) for child in children), default=0)
        if depth > MAX_DEPTH:
            raise fail(built.mark, "", f"nested more than {MAX_DEPTH} deep, with aliases expanded")
        self._depths[id(built)] = depth

    def _scalar(self, source: nodes.ScalarNode) -> Scalar:
        mark = self._mark(source)
        if source.tag not in _KNOWN_TAGS:
            return Scalar(source.value, mark, is_cut=True)
        if source.tag == _PLAIN and mark.line <= len(self._lines):
            line = self._lines[mark.line - 1]
            start = mark.column - 1
            if line.startswith("!", start):  # the parser does not report a lone "!" as a tag
                return Scalar(source.value, mark, is_cut=True)
            if not source.value and _LOST_WORD.match(line, start):
                return Scalar(None, mark, is_cut=True)
        return Scalar(_scalar(source), mark, _own_tag(source))

    def _mapping(self, source: nodes.MappingNode, mark: Mark) -> Mapping:
        entries: dict[str, Entry] = {}
        merged: list[Mapping] = []
        merge_mark: Mark | None = None
        for key_source, value_source in source.value:
            key_mark = self._mark(key_source)
            self._count_text(key_source)
            value = self._node(value_source)
            if _is_merge_key(key_source):
                if merge_mark is not None:
                    problem = f"duplicate key '<<' (first on line {merge_mark.line})"
                    raise fail(key_mark, "", f"{problem}: use one with a list of mappings")
                merge_mark = key_mark
                for one in value.items if isinstance(value, Sequence) else (value,):
                    if not isinstance(one, Mapping):
                        raise fail(key_mark, "", "'<<' must be a mapping or a list of mappings")
                    merged.append(one)
                continue
            key = _key(key_source, key_mark)
            if key in entries:
                first = entries[key].key_mark.line
                raise fail(key_mark, "", f"duplicate key '{key}' (first on line {first})")
            entries[key] = Entry(key_mark, value)
        if self._size > MAX_EXPANDED_NODES:
            merged = []  # the document is refused, so it is not worth the time
        for other in merged:  # explicit keys win, then those of the earlier mapping
            for key, entry in other.entries.items():
                entries.setdefault(key, entry)
        return Mapping(entries, mark, _own_tag(source))

    def _mark(self, source: nodes.Node) -> Mark:
        start = source.start_mark
        line = self._lines[start.line] if start.line < len(self._lines) else ""
        has_anchor = line.startswith("&", start.column)
        has_alias = id(source) in self._aliased
        return Mark(self._file, start.line + 1, start.column + 1, has_anchor, has_alias)


def _aliased_nodes(root: nodes.Node) -> set[int]:
    """Return the `id` of each node that a document has in several places."""
    seen: set[int] = set()
    aliased: set[int] = set()
    left = [root]
    while left:
        node = left.pop()
        if id(node) in seen:
            aliased.add(id(node))
            continue
        seen.add(id(node))
        if isinstance(node, nodes.SequenceNode):
            left += node.value
        elif isinstance(node, nodes.MappingNode):
            left += (part for pair in node.value for part in pair)
    return aliased


def _is_merge_key(source: nodes.Node) -> bool:
    tags = (_PLAIN, "tag:yaml.org,2002:merge")
    return source.value == "<<" and isinstance(source, nodes.ScalarNode) and source.tag in tags


def _key(source: nodes.Node, mark: Mark) -> str:
    if not isinstance(source, nodes.ScalarNode):
        raise fail(mark, "", "a key must be a string: put a value that begins with {{ in quotes")
    value = _scalar(source)
    if source.value[:1] in BLANKS and not source.style:
        raise fail(mark, "", odd_blank("the line is indented with", source.value[0]))
    if not isinstance(value, str) or _is_date(source):
        raise fail(mark, "", f"key {source.value!r} is not a string: put it in quotes")
    return value


def _own_tag(source: nodes.Node) -> str:
    """The tag in the file, such as !reset; "" for standard ones."""
    tag: str = source.tag
    if tag == _PLAIN:
        return DATE if _is_date(source) else ""
    return "" if tag.startswith("tag:yaml.org,2002:") else tag


_DATE = re.compile(
    r"[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}"
    r"(?:[Tt ][0-9]{1,2}:[0-9]{1,2}:[0-9]{1,2}(?:\.[0-9]+)?(?:Z|[-+][0-9]{2}:[0-9]{2})?)?"
)


def _is_date(source: Any) -> bool:
    """Whether go-yaml reads a plain scalar as a timestamp, which no compose key accepts."""
    is_plain = source.tag == _PLAIN and source.id == "scalar" and source.style not in _QUOTES
    return is_plain and _DATE.fullmatch(source.value) is not None


_QUOTES = ("'", '"', "|", ">")


def _scalar(source: nodes.ScalarNode) -> ScalarValue:
    text: str = source.value
    match source.tag:
        case "tag:yaml.org,2002:str":
            return text
        case "tag:yaml.org,2002:binary":
            try:
                return binascii.a2b_base64(text).decode(errors="replace")
            except binascii.Error:
                return text
        case "tag:yaml.org,2002:null":
            return None
        case _:
            return text if source.style in _QUOTES else plain_scalar(text)


_WORDS: dict[str, ScalarValue] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), float("nan")),
    **dict.fromkeys((".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF"), float("inf")),
    **dict.fromkeys(("-.inf", "-.Inf", "-.INF"), float("-inf")),
}
_INTEGER = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F]+|0[bB][01]+|0[oO][0-7]+|(0[0-7]*)|[1-9][0-9]*)")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_MAX_DIGITS = 100  # more than 64 bits in every base


def plain_scalar(text: str) -> ScalarValue:
    """Resolve a plain scalar by the rules of go-yaml v3; dates stay strings."""
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in "+-.0123456789":
        return text
    digits = text.replace("_", "") if text[0] != "." else text
    whole = _INTEGER.fullmatch(digits)
    if whole and len(digits) <= _MAX_DIGITS:
        number = int(digits, 8 if whole[1] else 0)
        if -(2**63) <= number < 2**64:
            return number
    if _FLOAT.fullmatch(digits):
        real = float(digits)
        return text if abs(real) == float("inf") else real
    return text


def stays_text(text: str) -> bool:
    """Whether every tool reads a string as a string without quotes, as a key too."""
    if text[:1] in BLANKS or _DATE.fullmatch(text):
        return False
    if not isinstance(plain_scalar(text), str):
        return False
    # text for us and go-yaml, but infinity for others: 12e4567, as digests may begin
    return not (text[0] in "0123456789+-." and _FLOAT.fullmatch(text))
