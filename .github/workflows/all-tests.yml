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
    uses: ./.github/workflows/in-debian.yml
    with:
      command: scripts/test
      minutes: 240
