# Runs the gate and the other suites of docs/qualification.md, each on a separate machine. A push runs only
# the suites whose subject it has changed.
name: Qualification

on:
  push:
    branches: [main]
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container: rust:1.100.1-bookworm
    env:
      GIT_CONFIG_PARAMETERS: "'safe.directory=*'"
      # Empty unless the event is a push.
      BEFORE: ${{ github.event.before }}
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - id: list
        run: cargo xtask qualify --list ${BEFORE:+"$BEFORE"} >> "$GITHUB_OUTPUT"

  suite:
    needs: list
    if: needs.list.outputs.suites != '[]'
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init --volume /tmp --volume /var/tmp
    env:
      # The checkout belongs to the runner's user, but the job runs as root.
      GIT_CONFIG_PARAMETERS: "'safe.directory=*'"
      SUITE: ${{ matrix.suite }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The gate and the benchmarks build the last release from the history.
          fetch-depth: 0
      - run: cargo xtask qualify --force "$SUITE"
      # The table records the seed that reproduces a failure.
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: qualification-${{ matrix.suite }}
          path: target/qualify/results.md
