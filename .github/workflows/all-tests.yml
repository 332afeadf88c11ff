# Runs all checks and tests, also those that .ci/run leaves out: each night, and for each release.
# See docs/testing.md.
name: all tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      # The lab's hosts and images are made of Debian's packages.
      image: debian:12
      # The lab needs namespaces and control groups, and directories that are on no overlay.
      options: --privileged --init --cgroupns=host --volume /tmp --volume /var/tmp
    steps:
      - run: apt-get update && apt-get install -y ca-certificates curl dbus git sudo systemd
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # earlier releases are built from the history
          persist-credentials: false
      - run: chown -R root:root . # git reads only its user's repositories
      - run: scripts/test
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: test-results
          path: .lab/results/
          include-hidden-files: true
