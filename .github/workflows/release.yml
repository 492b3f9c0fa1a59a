# Builds and signs the release of a tag. docs/releasing.md lists the settings, and explains how to publish the result.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  # The first three jobs run the build scripts of all dependencies, so they have no access to the keys.
  build:
    strategy:
      matrix:
        arch: [x86_64, aarch64]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: rust:1.100.1-bookworm
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: cargo xtask release build --arch "$ARCH" --output binaries
      - uses: actions/upload-artifact@v7
        with:
          name: binaries-${{ matrix.arch }}
          path: binaries
          if-no-files-found: error
          retention-days: 7

  clients:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: cargo xtask release clients --output binaries
      - uses: actions/upload-artifact@v7
        with:
          name: binaries-clients
          path: binaries
          if-no-files-found: error
          retention-days: 7

  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init --volume /tmp --volume /var/tmp
    env:
      # The checkout belongs to the runner's user, but the job runs as root.
      GIT_CONFIG_PARAMETERS: "'safe.directory=*'"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The gate builds the last release from the history.
          fetch-depth: 0
      - run: cargo xtask qualify
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: qualification
          path: target/qualify/results.md

  sign:
    needs: [build, clients, gate]
    environment: release
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: binaries-*
          path: binaries
          merge-multiple: true
      # Compiles xtask before the keys are available. The next step does not run the downloaded binaries.
      - run: cargo xtask help
      # xtask rejects an empty setting, and a tag that differs from the version of the binaries.
      - shell: bash
        env:
          RELEASE_KEYS: ${{ secrets.RELEASE_KEYS }}
          SITE_URL: ${{ vars.SITE_URL }}
          MAINTAINER: ${{ vars.MAINTAINER }}
          SECURITY_CONTACT: ${{ vars.SECURITY_CONTACT }}
        run: >-
          cargo xtask release --tag "$GITHUB_REF_NAME" --bin-dir binaries/x86_64 --bin-dir binaries/aarch64
          --client-dir binaries/clients --site-url "$SITE_URL" --maintainer "$MAINTAINER" --security-contact "$SECURITY_CONTACT"
          --output site --keys /dev/stdin <<< "$RELEASE_KEYS"
      # The repositories in this directory lack the earlier versions, so they are not uploaded.
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: site/releases
          if-no-files-found: error
