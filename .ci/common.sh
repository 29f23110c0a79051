#!/usr/bin/env bash
# The environment and the functions that the scripts in .ci share. They source this file in the
# root of the repository.
# shellcheck disable=SC2034 # the scripts use the variables

python=$PWD/target/ci/python
export ZK_TESTS_PYTHON=$python/bin/python
dist=$PWD/target/dist
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
last_release_commit=7bfe0965
published_crates=(zk-proto zk-text zk-tls zk-sasl zk-survey zk-client zk-recipes zk-server-core zk-storage zk-startup
    zk-inspect zk-console zk-server zk-command zk-testkit-macros zk-testkit)
# The exit code of a step that this machine cannot run.
skipped=77
# Line numbers make a build slower, and nobody debugs here.
export CARGO_PROFILE_RELEASE_DEBUG=false

print_heading() { printf '\n== %s (%ss)\n' "$1" "$SECONDS"; }

install_debian_packages() {
    if ! dpkg -s "$@" >/dev/null 2>&1; then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@" >/dev/null
    fi
}

install_python_packages() {
    install_debian_packages python3-dev python3-venv
    [[ -x $python/bin/pip ]] || python3 -m venv "$python"
    "$python/bin/pip" install --quiet --disable-pip-version-check "$@"
    PATH=$PATH:$python/bin
}

# Each package has its own environment, so each step installs only its own.
install_conda_packages() {
    local package prefix
    for package in "$@"; do
        prefix=$PWD/target/ci/conda/${package/=/-}
        [[ -d $prefix/bin ]] ||
            micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "$package"
        PATH=$PATH:$prefix/bin
    done
}

install_kerberos_headers() {
    install_debian_packages libkrb5-dev libclang-dev
}

install_suite_tools() {
    install_kerberos_headers
    cargo nextest --version &>/dev/null || cargo install --locked cargo-nextest
}

install_apache_and_clients() {
    install_debian_packages zookeeper libzookeeper-java default-jdk-headless \
        libcurator-recipes-java libcurator-discovery-java
    install_kerberos_headers
    install_python_packages kazoo kerberos pure-sasl
}

install_container_tools() {
    install_debian_packages jq zookeeper libzookeeper-java default-jdk-headless
    install_compose
}

# Debian has Compose 1, which cannot speak to Docker 29. So this version comes first in the path.
install_compose() {
    install_conda_packages docker-compose
    PATH=$PWD/target/ci/conda/docker-compose/bin:$PATH
}

install_chart_tools() {
    install_debian_packages jq openssl
    install_python_packages kubernetes-validate
    install_conda_packages kubernetes-helm
}

run_suite() {
    install_suite_tools
    cargo xtask test "$@"
}

# The tests remove their containers, but not if they are killed.
remove_test_containers() {
    docker ps --all --quiet --filter label=zk-testkit | xargs --no-run-if-empty docker rm --force --volumes
    docker network prune --force --filter label=zk-testkit
}
