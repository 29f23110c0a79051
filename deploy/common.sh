#!/usr/bin/env bash
# The variables and functions of the scripts that build the files of a release. They source this
# file in the root of the repository, run on Debian, and need no root. They read two variables:
#
#   ARCHITECTURE    amd64 or arm64; the default is that of this machine
#   BINARIES_DIR    a directory with zk-server and zk, which replace the release build
# shellcheck disable=SC2034 # the scripts use the variables

umask 022
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
architecture=${ARCHITECTURE:-$(dpkg --print-architecture)}
case $architecture in
amd64) cpu=x86_64 ;;
arm64) cpu=aarch64 ;;
*) echo "ARCHITECTURE is '$architecture', expected amd64 or arm64" >&2 && exit 2 ;;
esac
target=$cpu-unknown-linux-gnu
# `cargo xtask` measures a build with the same options, so each reuses the build of the other.
cargo_options=(--locked --package zk-server --package zk-command --features "aws-lc,kerberos")

is_native() { [[ $architecture == "$(dpkg --print-architecture)" ]]; }

# Unpacks the current versions of the Debian packages $2... and of their dependencies into the new
# directory $1. The package files stay in $1/packages.
unpack_debian_packages() {
    local root=$1 package
    mkdir -p "$root"/{lists,packages}/partial "$root"/usr/{bin,sbin,lib,lib64}
    ln -s usr/{bin,sbin,lib,lib64} "$root"
    # With its own lists and no installed packages, apt-get needs no root.
    local options=(
        APT::Architecture="$architecture" APT::Architectures="$architecture" APT::Sandbox::User=root
        Dir::State::Lists="$root/lists" Dir::State::Status=/dev/null Debug::NoLocking=true
        Dir::Cache="$root/lists" Dir::Cache::Archives="$root/packages"
    )
    apt-get --quiet=2 "${options[@]/#/--option=}" update
    apt-get --quiet=2 "${options[@]/#/--option=}" install --download-only --no-install-recommends "${@:2}"
    for package in "$root"/packages/*.deb; do
        dpkg-deb --fsys-tarfile "$package" | tar --extract --keep-directory-symlink --directory "$root"
    done
}

# Runs the command $2... with the loader and the libraries of the packages that are unpacked in $1.
run_with_libraries() {
    local libraries=$1/usr/lib/$cpu-linux-gnu emulator=()
    is_native || emulator=("qemu-$cpu-static")
    "${emulator[@]}" "$libraries"/ld-linux-*.so.? --library-path "$libraries" "${@:2}"
}

# Builds the binaries, and puts them into the directory $1 without their symbols.
install_binaries() {
    local directory binary
    directory=${BINARIES_DIR:-$(deploy/build-binaries)}
    mkdir -p "$1"
    for binary in zk-server zk; do
        "$cpu-linux-gnu-strip" -o "$1/$binary" "$directory/$binary"
    done
}

# Writes the licences of the binaries into the directory $1, and a Cargo.lock with the crates that
# they contain. Scanners for vulnerabilities read that file.
describe_crates() {
    local crates manifest title
    crates=$(cargo tree "${cargo_options[@]}" --target "$target" --edges normal,no-proc-macro --prefix none |
        awk 'NF { print $1, $2 }')
    mkdir -p "$1"
    cp LICENSE "$1"
    crates=$crates awk -v RS= -v ORS='\n\n' -F '"' \
        '!/^\[\[package/ || index("\n" ENVIRON["crates"] "\n", "\n" $2 " v" $4 "\n")' Cargo.lock >"$1/Cargo.lock"
    cargo metadata --locked --format-version 1 --all-features --filter-platform "$target" |
        jq --raw-output --arg crates "$crates" '.packages[] | "\(.name) v\(.version)" as $crate
            | select(.source and ($crate | IN($crates | split("\n")[])))
            | "\(.manifest_path)\t\($crate): \(.license) (\(.repository // ""))"' |
        while IFS=$'\t' read -r manifest title; do
            printf '\n======== %s\n\n' "$title"
            # Crates keep the sources of C libraries in subdirectories.
            find "$(dirname "$manifest")" -type f -regextype egrep \
                -iregex '.*/((UN)?LICEN[SC]E|COPYING|NOTICE)[^/]*' -print0 | sort -z | xargs -0r cat
        done | gzip --best >"$1/THIRD-PARTY-LICENSES.gz"
}
