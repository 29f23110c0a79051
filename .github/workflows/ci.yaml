# Runs .ci/run for each change. A manual start also runs .ci/release. A tag such as v0.1.0 runs both,
# and then publishes a release.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_PROFILE_RELEASE_DEBUG: "false"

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
          bash -c 'git config --global safe.directory "*" && rustup component add clippy rustfmt && .ci/${{ matrix.script }}'

  build:
    if: github.ref_type == 'tag'
    needs: test
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the version
        run: grep --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Build the tarball and the Debian package
        run: >-
          docker run --rm --env CARGO_PROFILE_RELEASE_DEBUG --volume "$PWD:/source" --workdir /source rust:1.95-bookworm
          bash -c 'apt-get update && apt-get install --yes libkrb5-dev libclang-dev &&
          cargo install --locked cargo-deb && cargo xtask dist'
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.architecture }}
          path: target/dist/zk-server*
      - name: Build and push the image
        env: {TOKEN: "${{ github.token }}", ARCHITECTURE: "${{ matrix.architecture }}"}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/zk-server:${GITHUB_REF_NAME#v}-$ARCHITECTURE
          docker build --file deploy/docker/Dockerfile --tag "$image" .
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker push "$image"

  release:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env: {GH_TOKEN: "${{ github.token }}"}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {pattern: dist-*, path: dist, merge-multiple: true}
      - name: Give both images one name
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/zk-server:${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
      - name: Publish the files
        run: |
          helm package deploy/helm --destination dist
          (cd dist && sha256sum zk-server* >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" --notes-file CHANGELOG.md dist/*
