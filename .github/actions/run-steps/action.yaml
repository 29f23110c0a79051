name: Run CI steps
description: Runs .ci/run or .ci/release in a Debian container
inputs:
  command:
    description: The script and its steps
    required: true

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with: {micromamba-binary-path: "${{ runner.temp }}/bin/micromamba"}
    - name: Make room for the builds
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /opt/ghc
    # The steps need Debian and root. They use the Docker engine of the runner, so their files must
    # have the same paths on both sides. Cargo's downloads and tools go into the cached directory.
    - name: Run ${{ inputs.command }}
      shell: bash
      run: >-
        docker run --rm --init --privileged --network host
        --volume /var/run/docker.sock:/var/run/docker.sock --volume /tmp:/tmp
        --volume /usr/bin/docker:/usr/local/bin/docker:ro
        --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro"
        --volume "$PWD:$PWD" --workdir "$PWD" rust:1.100-bookworm
        bash -c 'git config --global safe.directory "*" && rustup component add clippy rustfmt
        && rustup target add aarch64-unknown-linux-gnu
        && CARGO_HOME=/tmp/cargo ${{ inputs.command }}'
    - name: Let the runner read the files for its cache
      shell: bash
      run: sudo chown --recursive "$USER" target /tmp/cargo
