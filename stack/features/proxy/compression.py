"""Configures how Caddy compresses the responses that `forwarding` gets, and keeps ETags working.

A compressed response needs an ETag of its own, and Caddy appends "-gzip" for that. Apache and Jetty
do the same, so the proxy's tags end in `_OWN_ENDING`, and only that is cut from requests.
"""

from typing import Final

from stack.engine.payloads import Json
from stack.features.proxy.caddy_json import matches, request_headers, response_headers, route

_COMPRESSED_TYPES: Final = (
    *("text/html*", "text/css*", "text/javascript*", "application/javascript*"),
    *("application/x-javascript*", "image/svg+xml*"),
)
"""Compression changes an ETag, which clients of APIs and of WebDAV send back with their changes."""

_HEADERS_OF_EXACT_BYTES: Final = (
    *("Content-Disposition", "Content-Digest", "Content-MD5", "Digest", "Repr-Digest"),
)
"""A response with one of these is saved or verified as it is sent."""

_MARK: Final = "-stackyard"
_OWN_ENDING: Final = f'{_MARK}-gzip"'

_GZIP_LEVEL: Final = 3  # higher levels cost much more time than they save bytes
_OK: Final = 200
_NOT_MODIFIED: Final = 304


def compression() -> Json:
    """Return the handler of responses with text. Others bypass it, as it holds headers back."""
    headers = {"Content-Type": _COMPRESSED_TYPES, **dict.fromkeys(_HEADERS_OF_EXACT_BYTES)}
    is_wanted = {
        "header": {"Accept-Encoding": ["*gzip*"], "Range": None},
        "not": [{"method": ["HEAD"]}],  # it would get the length of an empty gzip stream
        # Caddy would add a quote to a tag without quotes, so the service would not know it again.
        **matches("{http.reverse_proxy.header.Etag}", "quoted", '^$|"$'),
    }
    # A response passes these from the last to the first. The encoder leaves small and compressed
    # ones alone. It has then appended nothing to the mark, which is therefore taken away again.
    handlers = (
        response_headers(replace={"ETag": [{"search": f'{_MARK}"', "replace": '"'}]}),
        {"handler": "encode", "encodings": {"gzip": {"level": _GZIP_LEVEL}}},
        response_headers(replace={"ETag": [{"search_regexp": '"$', "replace": f'{_MARK}"'}]}),
    )
    return {
        "match": {"status_code": [_OK], "headers": headers},
        "routes": [route(is_wanted, *handlers), route({}, {"handler": "copy_response"})],
    }


def etag_routes() -> list[Json]:
    """Return the routes that give a service its own ETags in place of those of the proxy."""

    def cut_from(header: str) -> Json:
        return request_headers(replace={header: [{"search": _OWN_ENDING, "replace": '"'}]})

    has_own = [f"*{_OWN_ENDING}*"]
    # A cache renews only the response whose tag it finds in the 304.
    confirm = response_headers(
        require={"status_code": [_NOT_MODIFIED]},
        replace={"ETag": [{"search_regexp": '^("[^"]*)"$', "replace": f"${{1}}{_OWN_ENDING}"}]},
    )
    return [
        route({"header": {"If-None-Match": has_own}}, cut_from("If-None-Match"), confirm),
        # A range is never compressed, so it must not continue a compressed response.
        route({"header": {"If-Match": has_own, "Range": None}}, cut_from("If-Match")),
        route({"header": {"If": has_own}}, cut_from("If")),  # the conditions of WebDAV
    ]
