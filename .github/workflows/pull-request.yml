# Runs the checks, and a selection of the tests on real engines, on each pull request.
# See docs/testing.md.
name: pull request

on:
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    uses: ./.github/workflows/in-debian.yml
    with:
      command: .ci/check
      minutes: 30

  engines:
    uses: ./.github/workflows/in-debian.yml
    with:
      command: scripts/test quick
      minutes: 45
