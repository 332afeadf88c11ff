"""A handler for routes that tests make up."""

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.request import ApiRequest


async def handler(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    raise AssertionError((api, request))
