"""Converts JSON bodies to typed values, as tolerant as Go's decoder and as exact as msgspec's.

Go matches member names without regard to case, and docker-py relies on it (``{"global": {}}``). So
the names of structure members are changed to their canonical spelling before the conversion, as the
structure's type gives it; keys of maps, such as labels, are data and stay as they are. Null means
that a member is missing, and so does an empty string where only certain words are allowed.
`value_checks` then checks the values.
"""

import functools
import types
import typing
from collections.abc import Callable, Hashable, Mapping
from typing import Any, Literal, Union, cast

import msgspec

from cluster.errors import InvalidArgument
from cluster.model.abort_flag import abort_if_asked
from cluster.rules.value_checks import check_values, readable

_Fold = Callable[[Any], Any]


def decode_body[T](body: bytes, kind: type[T]) -> T:
    """Return the value in a request's body.

    Raises:
        InvalidArgument: not JSON, or a member of a wrong type, which the message names.
    """
    return convert_tree(parse_body(body), kind)


def parse_body(body: bytes) -> Any:
    """Return a request's body as plain Python values.

    Raises:
        InvalidArgument: the body is empty or not JSON.
    """
    if not body.strip():
        raise InvalidArgument("the request has no body: expected a JSON object")
    try:
        return msgspec.json.decode(body)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidArgument(f"the request's body is not valid JSON: {error}") from None


def members_in(body: bytes) -> dict[str, Any]:
    """Return the members of a body for the engine; none if it is invalid, which the engine says."""
    try:
        return msgspec.json.decode(body, type=dict[str, Any])
    except msgspec.DecodeError, RecursionError:
        return {}


def convert_tree[T](tree: Any, kind: type[T]) -> T:
    """Return plain values as a structure.

    Raises:
        InvalidArgument: a member of a wrong type or out of its limits, which the message names.
    """
    if not isinstance(tree, dict):
        raise InvalidArgument("the request's body must be a JSON object")
    try:
        value = msgspec.convert(_fold_for(cast("Hashable", kind))(tree), kind)
    except msgspec.ValidationError as error:
        raise InvalidArgument(readable(str(error))) from None
    check_values(value)
    return value


def _unchanged(value: Any) -> Any:
    return value


@functools.cache
def _fold_for(kind: Hashable) -> _Fold:
    """Return the function that folds member names to the spelling that `kind` expects."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return _fold_for_struct(kind)
    origin = typing.get_origin(kind)
    arguments = typing.get_args(kind)
    if origin in {Union, types.UnionType}:
        folds = [_fold_for(a) for a in arguments if a is not type(None)]
        return next((f for f in folds if f is not _unchanged), _unchanged)
    if origin in {tuple, list}:
        item = _fold_for(arguments[0])
        if item is _unchanged:
            return _unchanged
        return lambda value: [item(v) for v in value] if isinstance(value, list) else value
    return _unchanged


class _Member(typing.NamedTuple):
    name: str
    fold: _Fold
    missing: tuple[object, ...]  # the values that count as no value


def _fold_for_struct(kind: type[msgspec.Struct]) -> _Fold:
    members = {field.encode_name.lower(): _member(field) for field in msgspec.structs.fields(kind)}

    def fold(tree: Any) -> Any:
        abort_if_asked()
        if not isinstance(tree, dict):
            return tree
        folded: dict[str, Any] = {}
        for key, value in tree.items():
            member = members.get(key.lower())
            if member is None or (key != member.name and member.name in tree):
                continue
            if value not in member.missing:
                folded[member.name] = member.fold(value)
        return folded

    return fold


def _member(field: msgspec.structs.FieldInfo) -> _Member:
    is_union = typing.get_origin(field.type) in {Union, types.UnionType}
    kinds = typing.get_args(field.type) if is_union else (field.type,)
    words = [w for one in kinds if typing.get_origin(one) is Literal for w in typing.get_args(one)]
    missing: tuple[object, ...] = (None, "") if words and "" not in words else (None,)
    is_map = any((typing.get_origin(one) or one) in {dict, Mapping} for one in kinds)
    if is_map and field.default is None:
        missing += ({},)
    return _Member(field.encode_name, _fold_for(field.type), missing)
