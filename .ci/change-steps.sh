#!/usr/bin/env bash
# The steps that check a change. The GitHub workflow runs all of them. .ci/run sources this file.

check_format() {
    cargo fmt --all --check
    # rustfmt leaves comments, strings and macros as they are.
    if LC_ALL=C.UTF-8 git grep -nP '^.{101}' -- '*.rs'; then
        echo "these lines have more than 100 columns" && exit 1
    fi
}

check_deployment() {
    install_debian_packages shellcheck prometheus strace
    install_conda_packages actionlint
    install_chart_tools
    .ci/check-deployment
}

check_links() {
    install_conda_packages mdbook=0.5 lychee=0.23
    .ci/check-links
}

# With the profile of the suites, clippy and rustdoc share macros and C libraries with that build.
whole_workspace=(--locked --quiet --workspace --all-features --profile suites)

check_lints() {
    install_kerberos_headers
    .ci/check-dependencies
    cargo clippy "${whole_workspace[@]}" --all-targets -- -D warnings
}

check_docs() {
    install_kerberos_headers
    RUSTDOCFLAGS="-D warnings" cargo doc "${whole_workspace[@]}" --no-deps
    cargo xtask api
}

check_test() {
    ulimit -Sn 256 # the default of macOS
    cargo test --locked --no-fail-fast
    output=$(cargo build --bin zk-server --bin zk 2>&1)
    if grep Compiling <<<"$output" | grep -v zk-command; then
        echo "the binaries do not share these crates with cargo test: see crates/workspace-hack"
        exit 1
    fi
}

check_slow() {
    run_suite slow
}

check_e2e() {
    install_debian_packages strace curl jq openssl prometheus iproute2 nftables
    run_suite e2e
}

check_sim() {
    run_suite sim
}

check_sweeps() {
    run_suite sweeps
}

check_interop() {
    install_apache_and_clients
    install_debian_packages strace curl openssl chromium chromium-driver \
        krb5-kdc krb5-admin-server krb5-user
    install_python_packages selenium cryptography_vectors
    run_suite interop
}

check_containers() {
    install_container_tools
    trap remove_test_containers EXIT
    run_suite containers
}

check_platforms() {
    .ci/check-platforms
}

check_testkit() {
    install_debian_packages iproute2 jq libgssapi-krb5-2 nftables python3
    trap remove_test_containers EXIT
    tests/application/check
}
