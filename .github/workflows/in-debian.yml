# Runs a command as root in Debian 12. All workflows test through this one. See docs/testing.md.
name: in Debian

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      minutes:
        type: number
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      # The lab's hosts and images are made of Debian's packages.
      image: debian:12
      # The lab needs namespaces and control groups, and directories that are on no overlay.
      # The tests of backups mount loop devices, which appear only in the runner's /dev.
      options: --privileged --init --cgroupns=host --volume /tmp --volume /var/tmp --volume /dev:/dev
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the version and the last release come from the history
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version-file: .node-version
      - run: chown -R root:root . # git reads only its user's repositories
      - run: scripts/bootstrap # without its programs, scripts/check would skip tests
      - run: ${{ inputs.command }}
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: test-results
          path: .lab/results/
          include-hidden-files: true
          if-no-files-found: ignore # scripts/check writes none
