# Runs .ci/run for each change. A tag such as v0.1.0, or a manual start, also runs .ci/release and keeps
# its files as the artifact "dist". CONTRIBUTING.md shows how to publish them.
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
  test:
    strategy:
      fail-fast: false
      matrix:
        script: ${{ fromJSON((github.ref_type == 'tag' || github.event_name == 'workflow_dispatch') && '["run", "release"]' || '["run"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with: {micromamba-binary-path: "${{ runner.temp }}/bin/micromamba"}
      - name: Make room for the builds
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /opt/ghc
      # The checks need Debian and root. They use the Docker engine of the runner, so their files
      # must have the same paths on both sides.
      - name: Run .ci/${{ matrix.script }}
        run: >-
          docker run --rm --init --privileged --network host
          --volume /var/run/docker.sock:/var/run/docker.sock --volume /tmp:/tmp
          --volume /usr/bin/docker:/usr/local/bin/docker:ro
          --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro"
          --volume "$PWD:$PWD" --workdir "$PWD" rust:1.95-bookworm
          bash -c 'git config --global safe.directory "*" && rustup component add clippy rustfmt
          && rustup target add aarch64-unknown-linux-gnu && .ci/${{ matrix.script }}'
      - if: matrix.script == 'release'
        uses: actions/upload-artifact@v4
        with: {name: dist, path: target/dist, if-no-files-found: error}
