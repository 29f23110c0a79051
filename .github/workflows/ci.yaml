# Runs the steps of .ci/change-steps.sh as parallel jobs, and tests on macOS and Windows. A tag such
# as v0.3.0, or a manual start, also runs .ci/release and keeps its files as the artifact "dist".
# CONTRIBUTING.md shows how to publish them.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  linux:
    name: ${{ matrix.steps }}
    strategy:
      fail-fast: false
      matrix:
        # The steps of one job share a build.
        steps:
          - format deployment links lints docs
          - test slow
          - e2e
          - sim sweeps
          - interop
          - containers
          - platforms
          - testkit
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          key: ${{ matrix.steps }}-${{ hashFiles('Cargo.*', '.ci/*.sh', '.github/actions/**') }}
          restore-keys: ${{ matrix.steps }}-
          path: |
            target
            /tmp/cargo
      - uses: ./.github/actions/run-steps
        with: {command: ".ci/run ${{ matrix.steps }}"}

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.100
      - uses: Swatinem/rust-cache@v2
      - run: cargo test --locked --no-fail-fast

  # This runner cannot start Linux containers, so the tests with containers are only linked.
  windows:
    runs-on: windows-2025
    timeout-minutes: 60
    defaults:
      run: {shell: bash, working-directory: tests/application}
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.100 && cp ../../Cargo.lock .
      - uses: Swatinem/rust-cache@v2
        with: {workspaces: tests/application}
      - run: cargo test --features container -- --skip in_containers

  release:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # the step `upgrade` builds the last release
      - uses: ./.github/actions/run-steps
        with: {command: .ci/release}
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: target/dist, if-no-files-found: error}
