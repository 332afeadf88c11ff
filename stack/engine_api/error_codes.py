"""Lists the codes that an error response has in ``Code``, where the client acts on the error."""

from typing import Literal

ErrorCode = Literal[
    "",
    "managers-expired",  # there is no leader, as the certificate of a manager has expired
    "may-take-over",  # the answering manager reaches no majority, and could go on alone
    "image-denied",  # the deploy token may not use a pushed image
]
