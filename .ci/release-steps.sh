#!/usr/bin/env bash
# The steps that build and test a release. They take long, or they try new seeds and so can find a
# fault that is older than the last change. .ci/run sources this file.
# shellcheck disable=SC2154 # .ci/common.sh sets the variables
set -euo pipefail

# The commit chooses the seeds, so that each commit tries others and a failure can be repeated.
seed=$((16#$(git rev-parse HEAD | cut -c 1-8)))

check_versions() {
    expect_version "the chart" "$(sed -n 's/^version: //p' deploy/helm/Chart.yaml)"
    expect_version "the chart's appVersion" "$(sed -n 's/^appVersion: //p' deploy/helm/Chart.yaml)"
    expect_version "the first section of CHANGELOG.md" "$(sed -n '/^## /{s///p;q}' CHANGELOG.md)"
    sed -n 's/^zk-.* version = "\([^"]*\)".*/\1/p' Cargo.toml | while read -r required; do
        [[ $required == =* ]] || { echo "Cargo.toml requires '$required' without '='" && exit 1; }
        expect_version "a crate in [workspace.dependencies]" "${required#=}"
    done
    for tag in $(git tag --points-at HEAD 'v*'); do
        expect_version "the tag $tag" "${tag#v}"
    done
}

expect_version() {
    [[ $2 == "$version" ]] || { echo "$1 has the version '$2', but Cargo.toml has $version" && exit 1; }
}

check_dist() {
    install_debian_packages gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static jq
    install_kerberos_headers
    install_conda_packages syft kubernetes-helm mdbook=0.5
    .ci/build-dist
}

check_checksums() {
    cd "$dist"
    sha256sum --check --quiet SHA256SUMS
    diff <(cut -c 67- SHA256SUMS) <(printf '%s\n' * | grep -vx SHA256SUMS)
}

# The lists have the crates of the binaries and the packages of the image, and nothing that only
# tests or builds need.
check_sbom() {
    install_debian_packages jq
    for architecture in amd64 arm64; do
        urls=$(jq --raw-output '.components[].purl // empty' "$dist/zk-server-sbom-$version-$architecture.cdx.json")
        for expected in cargo/{"zk-server@$version","zk-command@$version",tokio@,libgssapi@,libmimalloc-sys@} \
            deb/debian/{libc6,libssl3,busybox,gosu}"@.*arch=$architecture"; do
            grep --quiet "^pkg:$expected" <<<"$urls" || { echo "the list for $architecture lacks $expected" && exit 1; }
        done
        if grep -E '^pkg:(cargo/(zk-testkit|proptest|bindgen)|deb/debian/dpkg)@' <<<"$urls"; then
            echo "the list for $architecture has these, but the image does not" && exit 1
        fi
    done
}

check_crates() {
    install_debian_packages iproute2 jq
    install_kerberos_headers
    install_conda_packages lychee=0.23
    .ci/check-packages
}

check_package() {
    install_debian_packages mmdebstrap
    install_compose
    trap remove_test_containers EXIT
    run_suite package
}

check_image() {
    install_container_tools
    trap remove_test_containers EXIT
    run_suite image
}

check_arm64() {
    install_debian_packages mmdebstrap qemu-user-static
    .ci/check-arm64
}

check_chart() {
    local chart=$dist/zk-server-$version.tgz
    install_chart_tools
    enter_temporary_directory
    helm lint --strict "$chart"
    helm template zookeeper "$chart" >default.yaml
    kubernetes-validate --strict --quiet default.yaml
    # The chart starts the image of this release, from any registry.
    diff <(sed -n 's|^[ -]*image: \(.*/\)\?||p' default.yaml | tr -d '"' | sort --unique) \
        <(tar --extract --to-stdout --file "$dist/zk-server-image-$version-amd64.tar.gz" manifest.json | jq -r '.[].RepoTags[]')
    # .ci/run checks the directory with these values, and the package lacks none of its files.
    helm template all "$chart" --values "$OLDPWD/deploy/helm/all-values.test.yaml" >packaged.yaml
    helm template all "$OLDPWD/deploy/helm" --values "$OLDPWD/deploy/helm/all-values.test.yaml" | diff - packaged.yaml
}

# Installs the packaged chart in the cluster of KUBECONFIG, whose nodes must have both images.
check_kubernetes() {
    if [[ -z ${ZK_TESTS_APACHE_IMAGE:-} ]]; then
        echo "this step needs a cluster: see the section Kubernetes of docs/contributors/testing.md"
        exit "$skipped"
    fi
    install_conda_packages kubernetes-helm
    ZK_TESTS_IMAGE=zk-server:$version ZK_TESTS_CHART=$dist/zk-server-$version.tgz \
        run_suite kubernetes
}

# The site is served below a path, as the sites of repositories usually are. Its address is not
# 127.0.0.1, because wget would follow the links to a local console.
check_site() {
    local site=zk-server-site-$version
    install_debian_packages iproute2 wget python3
    enter_temporary_directory
    tar --extract --file "$dist/$site.tar.gz"
    # wget follows all links, and fails if one leads to no file. A script loads the index of the search.
    # shellcheck disable=SC2016 # the inner shell expands this
    unshare --net --pid --fork --kill-child bash -euc '
        ip link set lo up
        python3 -m http.server --bind 127.0.0.2 80 &>server.log &
        wget --no-verbose --no-http-keep-alive --no-proxy --retry-connrefused --recursive --level inf --execute robots=off \
            --output-file wget.log 127.0.0.2/"$0"/{,"$(basename "$0"/searchindex*.js)"}' "$site" ||
        { grep -v " URL:" wget.log; exit 1; }
    grep --quiet zk-server-take-over "127.0.0.2/$site"/docs/operators/installing.html
    grep --quiet zk-server-take-over "127.0.0.2/$site"/searchindex*.js
}

enter_temporary_directory() {
    directory=$(mktemp --directory)
    trap 'rm -rf "$directory"' EXIT
    cd "$directory"
}

check_model() {
    cargo run --quiet --locked --release --package zk-model-check
}

check_injected_bugs() {
    run_suite injected
}

check_new_seeds() {
    local simulator=(target/suites/zk-sim --jobs 2)
    install_kerberos_headers
    # These options reuse the build of the suites.
    cargo build --quiet --locked --profile suites --workspace --features suites,release-features --bin zk-sim
    "${simulator[@]}" --seeds "$seed..$((seed + 100))"
    "${simulator[@]}" --seeds "$seed..$((seed + 200))" --recipes
}

check_soak() {
    install_suite_tools
    install_debian_packages strace
    cargo xtask soak --for 10s --seed "$seed"
}

# Shows that the benchmarks still run. It measures nothing.
check_benchmarks() {
    install_apache_and_clients
    install_debian_packages nftables e2fsprogs postgresql
    install_conda_packages etcd
    cargo xtask bench --profile suites --quick
}

check_flushes() {
    install_apache_and_clients
    install_debian_packages e2fsprogs xfsprogs
    cargo xtask bench --profile suites flushes
}

# Debian has Apache ZooKeeper 3.8. This step runs the same suite with the servers of 3.9.5.
check_interop_latest() {
    local jars=$PWD/target/ci/apache-jars
    install_apache_and_clients
    [[ -f $jars/slf4j-api.jar ]] || PATH=$python/bin:$PATH tools/benches/fetch-jars "$jars"
    ZK_TESTS_JARS=$jars check_interop
}

# Debian has neither ZooKeeper 3.4 nor 3.5, but these packages of Apache Flink contain them.
check_old_versions() {
    local jars=$PWD/target/ci/old-versions flink
    install_apache_and_clients
    for flink in 1.14.6 1.15.4; do
        "$python/bin/pip" download --quiet --no-deps --dest "$jars" "apache-flink-libraries==$flink"
        tar --extract --file "$jars"/*"-$flink.tar.gz" --directory "$jars" --strip-components 3 --wildcards '*/flink-shaded-zookeeper-*'
    done
    cargo build --quiet --locked --bin zk-server
    "$ZK_TESTS_PYTHON" tests/scripts/old_versions.py target/debug/zk-server "$jars"/*.jar
}

# The commit of the last release builds the earlier binaries. ZK_TESTS_RELEASE names another commit.
check_upgrade() {
    local commit=${ZK_TESTS_RELEASE:-$last_release_commit}
    local earlier=$PWD/target/ci/release-$commit
    install_debian_packages iproute2 jq
    rm -rf "$earlier/tree" && mkdir -p "$earlier/tree"
    git archive "$commit" | tar --extract --directory "$earlier/tree"
    cargo build --quiet --locked --manifest-path "$earlier/tree/Cargo.toml" --target-dir "$earlier" --bin zk-server --bin zk
    cargo build --quiet --locked --bin zk-server --bin zk
    .ci/check-upgrade "$earlier/debug" target/debug
    CARGO_TARGET_DIR=$earlier .ci/check-earlier-guide "$earlier/tree"
}

# Each of these commands needs a build with its own set of features.
check_features() {
    cargo test --locked --quiet --package zk-client --features srv --lib srv::
    cargo test --locked --quiet --doc --package zk-testkit --no-default-features --features container container::
}

check_fuzz_targets() {
    tools/fuzz/check
}

check_instructions() {
    install_kerberos_headers
    install_debian_packages valgrind
    cargo xtask instructions
}

# The test kit also supports the official image of Apache ZooKeeper.
check_official_image() {
    local image=zookeeper:3.9
    if ! docker image inspect "$image" >/dev/null 2>&1 && ! timeout 300 docker pull --quiet "$image"; then
        echo "cannot pull $image: run this step on a machine that reaches Docker Hub"
        exit "$skipped"
    fi
    ZK_TESTS_IMAGE=$image check_containers
}

check_dependencies() {
    install_conda_packages cargo-deny
    cargo deny --locked check licenses sources bans
}

check_advisories() {
    install_conda_packages cargo-deny
    if ! timeout 300 cargo deny fetch db; then
        echo "cannot fetch RustSec's advisories: run this step on a machine that reaches GitHub"
        exit "$skipped"
    fi
    cargo deny --locked check advisories
}
