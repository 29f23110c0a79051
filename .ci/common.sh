#!/usr/bin/env bash
# The environment and the functions that the scripts in .ci share. They source this file in the
# root of the repository.
# shellcheck disable=SC2034 # the scripts use the variables

python=$PWD/target/ci/python
tools=$PWD/target/ci/tools
export ZK_TESTS_PYTHON=$python/bin/python
dist=$PWD/target/dist
# A second folder for builds. testcontainers changes the features of tokio, so the tests with
# containers would share little with the other builds.
background_dir=$PWD/target/ci/background
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
published_crates=(zk-proto zk-tls zk-sasl zk-survey zk-client zk-recipes zk-server-core zk-storage zk-startup zk-console
    zk-server zk-command zk-testkit-macros zk-testkit)
# Both make a build slower, and nobody edits or debugs here.
export CARGO_INCREMENTAL=0
export CARGO_PROFILE_RELEASE_DEBUG=false

print_heading() { printf '\n== %s (%ss)\n' "$1" "$SECONDS"; }

install_debian_packages() {
    if ! dpkg -s "$@" >/dev/null 2>&1; then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@" >/dev/null
    fi
}

install_tools() {
    install_debian_packages zookeeper libzookeeper-java default-jdk-headless libcurator-recipes-java \
        libcurator-discovery-java strace curl jq docker-compose shellcheck prometheus chromium chromium-driver \
        openssl krb5-kdc krb5-admin-server krb5-user libkrb5-dev libclang-dev python3-dev python3-venv
    if ! "$ZK_TESTS_PYTHON" -c 'import kazoo, kerberos, puresasl, kubernetes_validate, selenium, cryptography_vectors' 2>/dev/null; then
        python3 -m venv "$python"
        "$python/bin/pip" install --quiet kazoo kerberos pure-sasl kubernetes-validate selenium cryptography_vectors
    fi
    if ! ls "$tools"/bin/{helm,actionlint,mdbook,lychee} &>/dev/null; then
        local action=create
        [[ -d $tools/conda-meta ]] && action=install
        micromamba "$action" --yes --quiet --prefix "$tools" --channel conda-forge kubernetes-helm actionlint mdbook=0.5 lychee=0.23
    fi
    cargo nextest --version 2>/dev/null || cargo install --locked cargo-nextest
}

# The tests remove their containers, but not if they are killed.
remove_test_containers() {
    docker ps --all --quiet --filter label=zk-testkit | xargs --no-run-if-empty docker rm --force --volumes
    docker network prune --force --filter label=zk-testkit
}
