"""Creates and checks join tokens, which authenticate the cluster and a new node to each other.

The format is Docker Swarm's, ``SWMTKN-1-<digest>-<secret>``: the SHA-256 of the root certificate
(DER) in 50 digits of base 36, and 16 random bytes in 25 digits. The node verifies the root with the
digest. The cluster verifies the secret, which differs for workers and managers.
"""

import hmac
import re
import secrets
from typing import Final

from cluster.ca.chain import digest_of
from cluster.errors import InvalidArgument
from cluster.model.ids import id_from_int
from cluster.model.nodes.node import Role
from cluster.model.spec_struct import ObjectStruct

_SECRET_BYTES: Final = 16  # random ones, as in the tokens of Docker Swarm

_PREFIX: Final = "SWMTKN-1-"
_DIGEST_DIGITS: Final = 50
_SECRET_DIGITS: Final = 25
_FORM: Final = re.compile(
    rf"SWMTKN-1-([0-9a-z]{{{_DIGEST_DIGITS}}})-([0-9a-z]{{{_SECRET_DIGITS}}})"
)


class JoinToken(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The parts of a token; `secret` must not be logged."""

    root_digest: str
    secret: str

    def __repr__(self) -> str:
        """Hide the content."""
        return "JoinToken(...)"


def new_join_token(root_ca_pem: str) -> str:
    """Create a token with a new secret for the cluster with this root."""
    secret = int.from_bytes(secrets.token_bytes(_SECRET_BYTES), "big")
    return join_token_of(root_ca_pem, id_from_int(secret, _SECRET_DIGITS))


def join_token_of(root_ca_pem: str, secret: str) -> str:
    """Return the token for a root and a secret of 25 digits of base 36."""
    return f"{_PREFIX}{root_digest(root_ca_pem)}-{secret}"


def parse_join_token(text: str) -> JoinToken:
    """Parse a token.

    Raises:
        InvalidArgument: the format is invalid; the message does not repeat the text.
    """
    found = _FORM.fullmatch(text.strip())
    if found is None:
        raise InvalidArgument(
            "invalid join token: it must look like SWMTKN-1-<50 characters>-<25 characters>;"
            " a manager prints it with `stack cluster token worker`"
        )
    return JoinToken(root_digest=found[1], secret=found[2])


def root_digest(root_ca_pem: str) -> str:
    """Return the digest of a root certificate in the format of tokens.

    Raises:
        InvalidArgument: it is not a certificate.
    """
    try:
        return id_from_int(int(digest_of(root_ca_pem), 16), _DIGEST_DIGITS)
    except ValueError as error:
        raise InvalidArgument("the root certificate is not readable as PEM") from error


def is_root_of(token: JoinToken, root_ca_pem: str) -> bool:
    """Return whether a token belongs to the cluster with this root, in constant time."""
    return hmac.compare_digest(token.root_digest, root_digest(root_ca_pem))


def role_for(text: str, *, worker_token: str, manager_token: str) -> Role:
    """Return the role that a token grants, in constant time.

    Raises:
        InvalidArgument: it is neither of the two tokens.
    """
    given = text.strip().encode()
    # always compare both, so that the duration reveals nothing
    is_worker = hmac.compare_digest(given, worker_token.encode())
    is_manager = hmac.compare_digest(given, manager_token.encode())
    if is_manager:
        return "manager"
    if is_worker:
        return "worker"
    raise InvalidArgument(
        "invalid join token: it belongs to another cluster, or was rotated;"
        " a manager prints the current ones with `stack cluster token worker`"
    )
