"""Writes compose files with builds."""

from stack.compose.source import Source, SourceFile

TEXT = """
services:
  Web:
    build: ./web
    platform: linux/arm64
  api:
    image: team/api:2
    build: &api
      context: https://example.org/api.git
      dockerfile: Dockerfile.prod
      target: run
      args: {VERSION: 2, TOKEN: }
      cache_from: [team/api:1]
      extra_hosts: ["db=10.0.0.1"]
      secrets: [npm]
      platforms: [linux/amd64, linux/arm64]
      no_cache: true
  same:
    image: team/api:2
    build: *api
  tool:
    build:
      dockerfile_inline: |
        FROM scratch
secrets: {npm: {file: ./npmrc}}
"""


def source(text: str = TEXT) -> Source:
    return Source(
        files=(SourceFile("a.yml", text.encode()),),
        directory="/srv/shop",
        environment={"TOKEN": "t"},
        read_file=lambda _: None,
    )
