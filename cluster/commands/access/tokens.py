"""Creates, rotates and removes deploy tokens, and authenticates their holders.

The text of a token is ``stk_ID_SECRET``. The ID finds the object, which stores only a
digest of the secret. The secret has 129 random bits, so that a plain SHA-256 is enough.

`token_scope`, `token_policy` and `token_quota` limit what a token's holder may do. A remote token
is also accepted on the managers' TLS port for tokens (`TOKEN_PORT`).
"""

import hashlib
import hmac
import re
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.access.preview_tokens import narrowed
from cluster.errors import AlreadyExists, InvalidArgument, NotFound, Unauthenticated
from cluster.model.ids import NewId, TokenId
from cluster.model.meta import Meta
from cluster.model.token import (
    CAPABILITY,
    GRANTABLE,
    HTTP,
    MILD_CAPABILITIES,
    PORT,
    READ_ONLY,
    VOLUME,
    WORKERS_ONLY,
    DeployToken,
    PreviewLimits,
    RemoteKey,
    is_narrow,
)
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.previews import DATA_FROM, LONGEST_LIFETIME_S, PREVIEWS_ONLY
from stack.engine_api.well_known import TOKEN_PORT

_TEXT: Final = re.compile(r"stk_([0-9a-z]{25})_([0-9a-z]{25})")
_NAME: Final = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}")
_PATTERN: Final = re.compile(r"[a-zA-Z0-9*][a-zA-Z0-9_.*-]{0,62}")
_DOMAIN: Final = re.compile(rf"{HTTP}(?:\*\.)?[a-z0-9][a-z0-9.-]{{,126}}[a-z0-9]")
_SOURCE: Final = re.compile(DATA_FROM + _NAME.pattern)
_HOST: Final = re.compile(r"(?ai)[\w-]{1,63}(\.[\w-]{1,63}){,9}|([\da-f]{,4}:){2,7}[\da-f]{,4}")
_NO_DIGEST: Final = hashlib.sha256(b"").hexdigest()
_HARMLESS_TO_OTHERS: Final = frozenset({"exec"})  # the permissions that a token for previews gets
_EXAMPLES: Final = (
    f"{HTTP}app.example.com",
    f"{DATA_FROM}shop-staging",
    f"{PORT}222 (no port of the cluster)",
    f"{VOLUME}media",
    *(CAPABILITY + name for name in MILD_CAPABILITIES),
)
_LEAST_MEMORY_BYTES: Final = 6 << 20  # the engine refuses a lower limit


class Credential(NamedTuple):
    """A new token and its text, which is shown only once."""

    token_id: TokenId
    text: str

    def __repr__(self) -> str:
        """Leave the text out."""
        return f"Credential({self.token_id})"


def create_token(  # noqa: PLR0913 (one for each member)
    tx: Transaction,
    name: str,
    new_id: NewId,
    *,
    stacks: tuple[str, ...],
    until: Timestamp,
    allowed: tuple[str, ...],
    networks: tuple[str, ...],
    read_only: bool = False,
    is_personal: bool = False,
    issued_by: str = "",
) -> Credential:
    """Create a token that expires at a time, or never with `until` 0.

    In names of `stacks`, * matches any characters. `allowed` are its permissions, and
    `WORKERS_ONLY`. Services may join the `networks` outside its stacks. With `read_only` it reads
    the whole cluster, and deploys nothing. A personal token without `read_only` may do everything.

    Raises:
        InvalidArgument: an invalid name, pattern, permission or time.
        AlreadyExists: the name is taken.
    """
    if not _NAME.fullmatch(name):
        raise InvalidArgument(
            f"Name: {name!r}: use at most 63 of [a-zA-Z0-9_.-], and begin with a letter or digit"
        )
    if is_personal and (stacks or allowed or networks):
        raise InvalidArgument(
            "Allow: a personal token is for the whole cluster: leave Stacks, Networks and other "
            "permissions out"
        )
    if read_only:
        if stacks or allowed or networks:
            raise InvalidArgument(
                "ReadOnly: a read-only token sees the whole cluster: leave Stacks, Allow and "
                "Networks out"
            )
        allowed = (READ_ONLY,)
    elif not (stacks or is_personal):
        raise InvalidArgument("Stacks: name at least one stack that the token may deploy")
    if not read_only:
        _check_grants(stacks, allowed)
    _check_until(tx, until)
    namesakes = tx.state.tokens.find("name", name)
    if any(one.is_personal for one in namesakes):
        raise AlreadyExists(
            f"{name} is in the team already: run `stack team rm {name}` first, or choose another"
            " name"
        )
    if namesakes:
        raise AlreadyExists(f"deploy token {name} already exists: rotate it, or remove it first")
    token_id = TokenId(new_id())
    secret = new_id()
    token = DeployToken(
        id=token_id,
        meta=Meta(),
        name=name,
        digest="",
        stacks=tuple(dict.fromkeys(stacks)),
        until=until,
        allowed=tuple(dict.fromkeys(allowed)),
        networks=tuple(dict.fromkeys(networks)),
        is_personal=is_personal,
        issued_by=issued_by,
    )
    tx.create(token.with_secret(_digest(secret)))
    return Credential(token_id, f"stk_{token_id}_{secret}")


def grant_to_token(
    tx: Transaction,
    text: str,
    *,
    stacks: tuple[str, ...],
    allowed: tuple[str, ...],
    networks: tuple[str, ...],
) -> None:
    """Give the deploy token with the name or ID `text` more rights; its secret stays.

    Raises:
        InvalidArgument: an invalid pattern or permission, or one that this token cannot have.
    """
    token = find_token(tx.state, text)
    if token.is_read_only or token.is_personal:
        raise InvalidArgument(
            f"token {token.name} is personal or read-only, and has no stacks: create another token"
        )
    _check_grants(stacks, allowed)
    if token.previews is not None:
        if networks:
            raise InvalidArgument("Networks: previews share nothing: leave it out")
        _check_harmless(allowed)
    wider = replace(
        token,
        stacks=tuple(dict.fromkeys((*token.stacks, *stacks))),
        allowed=tuple(dict.fromkeys((*token.allowed, *allowed))),
        networks=tuple(dict.fromkeys((*token.networks, *networks))),
    )
    if wider != token:
        tx.update(wider)


def revoke_from_token(
    tx: Transaction,
    text: str,
    *,
    stacks: tuple[str, ...],
    allowed: tuple[str, ...],
    networks: tuple[str, ...],
) -> None:
    """Take rights from the deploy token with the name or ID `text`; its secret stays.

    Raises:
        InvalidArgument: it lacks one of them, one is a restriction, or no stack would be left.
    """
    token = find_token(tx.state, text)
    for word in allowed:
        if word in {WORKERS_ONLY, PREVIEWS_ONLY, READ_ONLY}:
            raise InvalidArgument(
                f"Allow: {word!r} restricts token {token.name}: create another token without it"
            )
    narrower = replace(
        token,
        stacks=_without("Stacks", token.stacks, stacks),
        allowed=_without("Allow", token.allowed, allowed),
        networks=_without("Networks", token.networks, networks),
    )
    if token.stacks and not narrower.stacks:
        raise InvalidArgument(
            f"Stacks: token {token.name} would have none: remove it with `stack token rm "
            f"{token.name}`"
        )
    if narrower != token:
        tx.update(narrower)


def limit_to_previews(tx: Transaction, text: str, limits: PreviewLimits) -> None:
    """Make the token with the name or ID `text` one that can touch only previews.

    Raises:
        InvalidArgument: a limit is invalid, or a permission would reach other stacks.
    """
    token = find_token(tx.state, text)
    if token.is_personal:
        raise InvalidArgument("Previews: a personal token is for the whole cluster: leave it out")
    if token.is_read_only or token.networks:
        raise InvalidArgument("Previews: they share nothing: leave out ReadOnly and Networks")
    _check_harmless(token.allowed)
    if limits.most_previews < 1:
        raise InvalidArgument(f"Previews.MaxCount: {limits.most_previews} is below 1")
    if not _LEAST_MEMORY_BYTES <= limits.default_memory_bytes <= limits.most_memory_bytes:
        raise InvalidArgument(
            f"Previews.DefaultMemory: {limits.default_memory_bytes} bytes is not from 6 MiB to"
            f" MaxMemory, which is {limits.most_memory_bytes} bytes"
        )
    if not SECOND_NS <= limits.longest_lifetime_ns <= LONGEST_LIFETIME_S * SECOND_NS:
        problem = f"{limits.longest_lifetime_ns} ns is not from 1 to {LONGEST_LIFETIME_S} s"
        raise InvalidArgument(f"Previews.MaxLifetime: {problem}")
    tx.update(replace(token, allowed=(PREVIEWS_ONLY, *token.allowed), previews=limits))


def make_remote(tx: Transaction, text: str, new_key: RemoteKey, addresses: tuple[str, ...]) -> None:
    """Make the token with the name or ID `text` valid on the port for remote tokens.

    All remote tokens share one key for that port, so `new_key` is used only for the first of them.

    Raises:
        InvalidArgument: an address is invalid, or a service publishes the port.
    """
    for host in addresses:
        if not _HOST.fullmatch(host):
            raise InvalidArgument(f"Addresses: {host!r}: use a name or IP address without a port")
    for spec in (service.spec for service in tx.state.services):
        if any(port.published_port == TOKEN_PORT for port in spec.ports):
            problem = f"service {spec.name} publishes port {TOKEN_PORT}, which remote tokens need"
            raise InvalidArgument(f"Remote: {problem}: give it another one")
    key = remote_key(tx.state) or new_key
    tx.update(replace(find_token(tx.state, text), remote_key=key, addresses=addresses))


def remote_key(state: ClusterState) -> RemoteKey | None:
    """Return the key of the port for remote tokens, None if there is no such token."""
    return next((token.remote_key for token in state.tokens if token.remote_key), None)


def rotate_token(
    tx: Transaction, text: str, new_id: NewId, *, until: Timestamp | None, issued_by: str = ""
) -> Credential:
    """Give a token a new secret; the old one becomes invalid.

    `until` is the new expiry time. 0 means never, and None keeps the present expiry time.

    Raises:
        NotFound: the token does not exist.
        InvalidArgument: the time has passed.
    """
    token = find_token(tx.state, text)
    if until is not None:
        _check_until(tx, until)
        token = replace(token, until=until, renewed_at=tx.now)
    elif token.until and token.until <= tx.now:
        raise InvalidArgument(f"deploy token {token.name} has expired: set a new expiry time")
    secret = new_id()
    tx.update(replace(token, issued_by=issued_by).with_secret(_digest(secret)))
    return Credential(token.id, f"stk_{token.id}_{secret}")


def remove_token(tx: Transaction, text: str) -> None:
    """Remove a token; its secret becomes invalid."""
    tx.delete(find_token(tx.state, text))


def disable_tokens(tx: Transaction) -> None:
    """Disable all tokens until an administrator confirms them."""
    for token in tuple(tx.state.tokens):
        tx.update(token.disabled())


def confirm_token(tx: Transaction, text: str) -> None:
    """Enable a disabled token."""
    tx.update(find_token(tx.state, text).confirmed())


def find_token(state: ClusterState, text: str) -> DeployToken:
    """Return the token with this ID or name.

    Raises:
        NotFound: the token does not exist.
    """
    token = state.tokens.get(text) or next(iter(state.tokens.find("name", text)), None)
    if token is None:
        raise NotFound(f"deploy token {text} not found")
    return token


def authenticate(state: ClusterState, text: str, now: Timestamp) -> DeployToken:
    """Return the token with this text, `narrowed` to the state if it is one for previews.

    Raises:
        Unauthenticated: the text is invalid, or the token is disabled or has expired.
    """
    parts = _TEXT.fullmatch(text)
    if parts is None:
        raise Unauthenticated(
            "invalid deploy token: send it as `stack token create` printed it, from stk_ to its end"
        )
    token = state.tokens.get(parts[1])
    expected = token.secret_digest if token is not None else _NO_DIGEST
    is_right = hmac.compare_digest(_digest(parts[2]), expected)
    if token is None or not is_right:
        raise Unauthenticated(
            "unknown token: it was rotated or removed, or belongs to another cluster; get a"
            " new one with `stack token create` or `stack token rotate`, or a personal one with"
            " `stack team add`"
        )
    if token.is_disabled:
        raise Unauthenticated(
            f"deploy token {token.name} is disabled since the cluster was restored from a backup: "
            f"enable it with `stack token confirm {token.name}` on a manager"
        )
    if token.until and token.until <= now:
        raise Unauthenticated(
            f"deploy token {token.name} has expired: get a new one with `stack token rotate "
            f"{token.name} --expires TIME`"
        )
    return narrowed(token, state)


def _check_grants(stacks: tuple[str, ...], allowed: tuple[str, ...]) -> None:
    for pattern in stacks:
        if not _PATTERN.fullmatch(pattern):
            raise InvalidArgument(
                f"Stacks: {pattern!r}: use the name of a stack, in which * matches any characters"
            )
    for word in allowed:
        names_something = _DOMAIN.fullmatch(word) or _SOURCE.fullmatch(word) or is_narrow(word)
        if word not in (*GRANTABLE, WORKERS_ONLY) and not names_something:
            known = ", ".join((*GRANTABLE, WORKERS_ONLY, *_EXAMPLES))
            raise InvalidArgument(f"Allow: {word!r} is not one of {known}")


def _without(member: str, held: tuple[str, ...], revoked: tuple[str, ...]) -> tuple[str, ...]:
    """Return the rights that are left; a misspelt one must not pass for revoked."""
    for word in revoked:
        if word not in held:
            known = ", ".join(held) or "none"
            raise InvalidArgument(f"{member}: {word!r} is not among those of the token: {known}")
    return tuple(word for word in held if word not in revoked)


def _check_harmless(allowed: tuple[str, ...]) -> None:
    for word in allowed:
        if (word in GRANTABLE or is_narrow(word)) and word not in _HARMLESS_TO_OTHERS:
            raise InvalidArgument(
                f"Allow: {word!r} lets a preview reach other stacks: leave it out"
            )


def _digest(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()


def _check_until(tx: Transaction, until: Timestamp) -> None:
    if until and until <= tx.now:
        raise InvalidArgument("Until: the time has passed already")
