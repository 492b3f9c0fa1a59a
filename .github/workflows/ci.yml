# Runs the checks that every change must pass.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100.1-bookworm
      # The tests create namespaces and cgroups, and overlay mounts cannot be stacked on the container's.
      options: --privileged --init --volume /tmp --volume /var/tmp
    env:
      # The checkout belongs to the runner's user, but the job runs as root.
      GIT_CONFIG_PARAMETERS: "'safe.directory=*'"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # Keeps the downloaded and compiled dependencies until Cargo.lock or the toolchain changes.
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: test-durations
          path: target/nextest/default/junit.xml
          if-no-files-found: ignore
