# Tests, builds, signs and publishes the packages of a tag such as v0.2.0. See docs/contributing.md.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/all-tests.yml

  build:
    # twice, on machines of their own: nothing is published unless both have the same bytes
    strategy:
      matrix:
        copy: [first, second]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the version comes from the tag
          persist-credentials: false
      - run: scripts/package
      - name: The version is that of the tag
        run: test -f "dist/stackyard-${GITHUB_REF_NAME#v}.tar.gz"
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.copy }}
          path: dist/

  try:
    needs: build
    strategy:
      matrix:
        machine: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    steps:
      - uses: actions/download-artifact@v7
      - run: cmp first/SHA256SUMS second/SHA256SUMS
      - name: The .deb makes a node # on the runners, `stack` is Haskell's
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends ./first/*_"$(dpkg --print-architecture)".deb
          sudo stackyard cluster init --advertise-addr "$(hostname -I | cut -d ' ' -f 1)"
          sudo stackyard node ls
          sudo stackyard cluster leave --force
          sudo apt-get purge -y stackyard

  publish:
    needs: [test, try]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      id-token: write # signs in the name of this workflow; there is no key to keep
      attestations: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: first
          path: dist
      - run: cd dist && sha256sum --check SHA256SUMS
      - uses: actions/attest-build-provenance@v3
        if: ${{ !github.event.repository.private }} # private ones need GitHub Enterprise Cloud
        with:
          subject-path: dist/*
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          EARLY: ${{ contains(github.ref_name, 'a') || contains(github.ref_name, 'b') || contains(github.ref_name, 'rc') }}
        run: >-
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease="$EARLY"
          --notes "[Changes]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)"

  pypi:
    needs: publish
    if: vars.PUBLISH_TO_PYPI == 'true' # once PyPI trusts this workflow
    runs-on: ubuntu-24.04
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: first
          path: all
      - run: mkdir dist && mv all/*.whl "all/stackyard-${GITHUB_REF_NAME#v}.tar.gz" dist/
      - uses: pypa/gh-action-pypi-publish@release/v1
