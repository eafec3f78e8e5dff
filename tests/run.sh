#!/usr/bin/env bash
# Runs the tests. docs/testing.md describes them.
#
#   tests/run.sh [STAGE...]       everything that must pass, or some stages of it
#   tests/run.sh quick            format, lints, the fast unit tests, and one story on three nodes
#   tests/run.sh test NAME        the unit tests whose names contain NAME
#   tests/run.sh it NAME          the integration tests whose names contain NAME
#   tests/run.sh deep [STAGE...]  the long forms, before a release; takes hours. Its further stages are deployments (Kubernetes
#                                 and alerts), releases (upgrades from each release), fuzz (ten minutes for each target), and
#                                 timing, compare, gc and costs, which need the machine for themselves. It also tries SeaweedFS
#                                 and Samba
#
# quick, test and it use an incremental, lightly optimised build.
#
# On a Debian machine as root it installs what it lacks: Debian packages, the tools of `install_tool` below, oras, axe-core,
# oidc-provider and Azurite into ~/.cache/flotilla. Elsewhere it runs what it can. What was left out is listed at the end, never
# counted as passed.
#
# Environment: FLOTILLA_CACHE (~/.cache/flotilla), FLOTILLA_NO_INSTALL=1 (install nothing), and the lengths in docs/testing.md.
#
# Job control: each stage is a process group of its own, so that all of it can be stopped.
set -muo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1

# The first two are versions that both crates.io and conda-forge have.
GARAGE_VERSION=2.2.0
DENY_VERSION=0.19.0
NEXTEST_VERSION=0.9.143
ORAS_VERSION=0.2.43
AXE_VERSION=4.11.0
OIDC_PROVIDER_VERSION=9.13.3
AZURITE_VERSION=3.37.0
MINIO_VERSION=2025.01.20.14.49.07
SEAWEEDFS_VERSION=4.18
KUBERNETES_VERSION=1.34.3
COSIGN_VERSION=3.0.4
TRIVY_VERSION=0.70.0
PACKAGES=(docker.io containerd skopeo podman buildah umoci haproxy debootstrap docker-registry apache2-utils wrk iproute2
    iptables jq openssl curl procps libfaketime libeatmydata1 python3-minimal python3-venv rsyslog chromium chromium-driver nginx
    fonts-liberation bindfs binutils busybox ca-certificates containernetworking-plugins docker-compose netcat-openbsd
    pebble prometheus slapd ldap-utils)
command -v npm >/dev/null || PACKAGES+=(npm)
STAGES=(install fmt clippy targets deny doc build unit stores integration)
export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/lib/rustc.sh
packages=(--workspace) # a single package would select other features, and compile the dependencies again
case ${1:-} in
deep)
    shift
    STAGES+=(deployments releases fuzz timing compare gc costs)
    PACKAGES+=(samba-ad-dc samba-ad-provision)
    export FLOTILLA_STORES=${FLOTILLA_STORES:-minio seaweedfs} FLOTILLA_SAMBA=1
    export FLOTILLA_LAYER_MIB=${FLOTILLA_LAYER_MIB:-1024} FLOTILLA_CHURN_SECONDS=${FLOTILLA_CHURN_SECONDS:-1800}
    export FLOTILLA_PULLS=${FLOTILLA_PULLS:-1000} FLOTILLA_EVENT_KILLS=${FLOTILLA_EVENT_KILLS:-20}
    export FLOTILLA_FAILOVERS=${FLOTILLA_FAILOVERS:-100} FLOTILLA_CRASHES=${FLOTILLA_CRASHES:-100}
    export FLOTILLA_WRITES=${FLOTILLA_WRITES:-10000} FLOTILLA_SIM_SEEDS=${FLOTILLA_SIM_SEEDS:-500}
    export FLOTILLA_CHURN_REST_MS=${FLOTILLA_CHURN_REST_MS:-0} FLOTILLA_CACHE_ON_S3=${FLOTILLA_CACHE_ON_S3:-1}
    ;;
quick | test | it)
    export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/lib/quick.sh CARGO_INCREMENTAL=1
    packages+=(--exclude flotilla-benches)
    case $1:$# in
    quick:1) set -- fmt clippy fast story ;;
    test:2 | it:2) wanted=$2 && set -- "$1" ;;
    *) echo "usage: tests/run.sh quick | test NAME | it NAME" >&2 && exit 2 ;;
    esac
    ;;
esac

export FLOTILLA_CACHE=${FLOTILLA_CACHE:-$HOME/.cache/flotilla}
export FLOTILLA_GARAGE=${FLOTILLA_GARAGE:-$FLOTILLA_CACHE/garage-$GARAGE_VERSION/bin/garage}
export FLOTILLA_MINIO=${FLOTILLA_MINIO:-$FLOTILLA_CACHE/minio-server-$MINIO_VERSION/bin/minio}
export FLOTILLA_SEAWEEDFS=${FLOTILLA_SEAWEEDFS:-$FLOTILLA_CACHE/seaweedfs-$SEAWEEDFS_VERSION/bin/weed}
export FLOTILLA_STORES=${FLOTILLA_STORES:-minio}
export FLOTILLA_KUBERNETES=${FLOTILLA_KUBERNETES:-$FLOTILLA_CACHE/kubernetes-$KUBERNETES_VERSION/bin}
export FLOTILLA_COSIGN=${FLOTILLA_COSIGN:-$FLOTILLA_CACHE/cosign-$COSIGN_VERSION/bin/cosign}
export FLOTILLA_TRIVY=${FLOTILLA_TRIVY:-$FLOTILLA_CACHE/trivy-$TRIVY_VERSION/bin/trivy}
export FLOTILLA_ORAS=${FLOTILLA_ORAS:-$FLOTILLA_CACHE/oras-$ORAS_VERSION/bin/python}
export FLOTILLA_AXE=${FLOTILLA_AXE:-$FLOTILLA_CACHE/axe-core-$AXE_VERSION/package/axe.min.js}
export FLOTILLA_OIDC_PROVIDER=${FLOTILLA_OIDC_PROVIDER:-$FLOTILLA_CACHE/oidc-provider-$OIDC_PROVIDER_VERSION}
export FLOTILLA_AZURITE=${FLOTILLA_AZURITE:-$FLOTILLA_CACHE/azurite-$AZURITE_VERSION}
export AWS_EC2_METADATA_DISABLED=true
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
cargo_deny=$FLOTILLA_CACHE/cargo-deny-$DENY_VERSION/bin/cargo-deny
PATH=$PATH:$FLOTILLA_CACHE/cargo-nextest-$NEXTEST_VERSION/bin
mkdir -p "$FLOTILLA_CACHE"

scratch=$(mktemp -d)
export FLOTILLA_SKIP_FILE=$scratch/skips
export FLOTILLA_NEXT_BIN=${CARGO_TARGET_DIR:-$PWD/target}/release/examples/next-version
touch "$FLOTILLA_SKIP_FILE" "$scratch/tests"
table=()
failed=()
child=

on_exit() {
    if [ -n "$child" ]; then kill -TERM -- "-$child" 2>/dev/null; wait "$child" 2>/dev/null; fi
    rm -rf "$scratch"
}
trap on_exit EXIT
trap 'exit 130' INT TERM

skip() {
    echo "SKIP $1: $2"
    echo "SKIP $1: $2" >>"$FLOTILLA_SKIP_FILE"
}

# Runs a stage in the background, so that a signal reaches this shell at once; records its time and result.
stage() {
    local name=$1 start=$SECONDS result=ok
    echo
    echo "==> $name"
    "stage_$name" </dev/null &
    child=$!
    wait "$child" || { result=FAILED; failed+=("$name"); }
    child=
    table+=("$(printf '%-12s %6d s  %s' "$name" $((SECONDS - start)) "$result")")
    echo "<== $name: $result in $((SECONDS - start)) s"
}

# conda_install PACKAGE VERSION [PACKAGE==VERSION...]: conda-forge's build of a program, in the cache.
conda_install() {
    local root=$FLOTILLA_CACHE/$1-$2
    [ -d "$root/bin" ] && return 0
    command -v micromamba >/dev/null || return 1
    micromamba create --quiet --yes --prefix "$root" --override-channels --channel conda-forge "$1==$2" "${@:3}" && return 0
    rm -rf "$root"
    return 1
}

# install_tool CRATE VERSION: puts a tool into the cache. With micromamba, conda-forge's build saves minutes of compiling.
install_tool() {
    local root=$FLOTILLA_CACHE/$1-$2
    conda_install "$1" "$2" && return 0
    echo "building $1 $2 into $root"
    # From a folder outside the workspace, and with a build that favours compile time: these are tools, not products.
    (cd "$scratch" && CARGO_TARGET_DIR=$scratch/target CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_DEBUG=0 \
        CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 CARGO_PROFILE_RELEASE_OPT_LEVEL=2 \
        cargo ${toolchain:+"+$toolchain"} install --quiet --locked --root "$root" --version "=$2" "$1")
    local status=$?
    rm -rf "$scratch/target"
    return $status
}

# pip_install PACKAGE VERSION: a Python package in an environment of its own, in the cache.
pip_install() {
    local root=$FLOTILLA_CACHE/$1-$2
    [ -e "$root/installed" ] && return 0
    echo "installing $1 $2 into $root"
    rm -rf "$root"
    python3 -m venv "$root" && "$root/bin/pip" install --quiet --disable-pip-version-check "$1==$2" && touch "$root/installed"
}

# npm_unpack PACKAGE VERSION: the files of a package, in the cache.
npm_unpack() {
    local root=$FLOTILLA_CACHE/$1-$2
    [ -d "$root/package" ] || (mkdir -p "$root" && cd "$root" && tar xzf "$(npm pack --silent "$1@$2")")
}

# npm_install PACKAGE VERSION: a package with its dependencies, in the cache.
npm_install() {
    local root=$FLOTILLA_CACHE/$1-$2
    [ -d "$root/node_modules/$1" ] || npm install --silent --ignore-scripts --no-audit --no-fund --prefix "$root" "$1@$2"
}

stage_install() {
    local package missing=() toolchain
    toolchain=$(command -v rustup >/dev/null && rustup show active-toolchain 2>/dev/null | cut -d' ' -f1)
    if [ "${FLOTILLA_NO_INSTALL:-}" = 1 ]; then
        echo "nothing is installed: FLOTILLA_NO_INSTALL=1"
        return 0
    fi
    if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        for package in "${PACKAGES[@]}"; do
            dpkg-query -W -f '${db:Status-Abbrev}' "$package" 2>/dev/null | grep -q '^ii' || missing+=("$package")
        done
        if [ ${#missing[@]} -gt 0 ]; then
            echo "installing ${missing[*]}"
            # Services of these packages must not start here: a policy that says no, for this installation only.
            local policy=/usr/sbin/policy-rc.d
            [ -e $policy ] || { printf '#!/bin/sh\nexit 101\n' >$policy && chmod +x $policy && local ours=1; }
            apt-get update -qq &&
                DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
            local status=$?
            [ -n "${ours:-}" ] && rm -f $policy
            [ $status = 0 ] || return $status
        fi
    else
        skip packages "not root on a Debian machine: tests whose programs are missing are skipped"
    fi
    install_tool garage "$GARAGE_VERSION" || skip garage "it could not be built: tests on S3 are skipped"
    conda_install minio-server "$MINIO_VERSION" || skip minio "it needs micromamba: its tests are skipped"
    conda_install kubernetes "$KUBERNETES_VERSION" etcd==3.4.16 coredns==1.8.4 kubernetes-helm==4.2.0 ||
        skip kubernetes "it needs micromamba: the tests of the chart are skipped"
    if [[ $FLOTILLA_STORES = *seaweedfs* ]]; then
        conda_install seaweedfs "$SEAWEEDFS_VERSION" || skip seaweedfs "it needs micromamba: its tests are skipped"
    fi
    conda_install cosign "$COSIGN_VERSION" || skip cosign "it needs micromamba: its test is skipped"
    conda_install trivy "$TRIVY_VERSION" || skip trivy "it needs micromamba: its tests are skipped"
    pip_install oras "$ORAS_VERSION" || skip oras "it could not be installed: its test is skipped"
    npm_unpack axe-core "$AXE_VERSION" || skip axe-core "it could not be installed: its test is skipped"
    npm_install oidc-provider "$OIDC_PROVIDER_VERSION" || skip oidc-provider "it could not be installed: its test is skipped"
    npm_install azurite "$AZURITE_VERSION" || skip azurite "it could not be installed: its tests are skipped"
    install_tool cargo-deny "$DENY_VERSION" || skip cargo-deny "it could not be built"
    command -v cargo-nextest >/dev/null || install_tool cargo-nextest "$NEXTEST_VERSION"
}

stage_fmt() { cargo fmt --all --check && cargo fmt --manifest-path tests/fuzz/Cargo.toml --check; }

# The profile is the one of all other stages, so that dependencies are compiled (and checked) once.
stage_clippy() {
    cargo clippy --locked --release --workspace --all-targets -- -D warnings &&
        cargo clippy --locked --release --workspace --test it -- -D warnings # `test = false` hides it above
}

# check_advisories CONFIG: fetches the advisory database, a git repository, and checks the dependencies against it.
check_advisories() { "$cargo_deny" --locked check --config "$1" advisories; }

# check_with_advisory ID PACKAGE: the same check with a database of our own, which gets one more advisory first.
check_with_advisory() {
    local db=$scratch/advisories
    mkdir -p "$db/crates/$2"
    printf '```toml\n[advisory]\nid = "%s"\npackage = "%s"\ndate = "2020-01-01"\n\n[versions]\npatched = []\n```\n\n# Stand-in\n' \
        "$1" "$2" >"$db/crates/$2/$1.md"
    { [ -d "$db/.git" ] || git init -q -b main "$db"; } && git -C "$db" add . &&
        git -C "$db" -c user.name=tests -c user.email=tests@localhost commit -qm "$1" || return 2
    sed "/^\[advisories\]/a db-path = \"$scratch/advisory-dbs\"" deny.toml >"$scratch/deny.toml"
    GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=url.file://$db.insteadOf GIT_CONFIG_VALUE_0=https://github.com/RustSec/advisory-db \
        check_advisories "$scratch/deny.toml" >"$scratch/advisories.log" 2>&1
}

stage_deny() {
    if [ ! -x "$cargo_deny" ]; then
        skip deny "cargo-deny is not installed"
        return 0
    fi
    "$cargo_deny" --locked check bans licenses sources || return 1
    # The check itself is tried on every machine: it must pass a package that we do not have, and name one that we do.
    if ! check_with_advisory RUSTSEC-2020-0001 nobody-has-this || check_with_advisory RUSTSEC-2020-0002 tokio ||
        ! grep -q RUSTSEC-2020-0002 "$scratch/advisories.log"; then
        cat "$scratch/advisories.log"
        echo "the check of advisories does not work"
        return 1
    fi
    # Without a network there is no database, and that is not our fault.
    if "$cargo_deny" fetch db >"$scratch/db" 2>&1; then
        check_advisories deny.toml
    else
        skip deny-advisories "the advisory database cannot be fetched"
    fi
}

stage_doc() { RUSTDOCFLAGS='-D warnings' cargo doc --locked --release --workspace --no-deps --quiet; }

stage_build() {
        cargo build --locked --release --workspace --all-targets &&
        cargo build --locked --release --workspace --test it # `test = false` hides it above
}

# run_tests ARGUMENT...: `cargo nextest run`, whose lines with the time of each test are kept for the list of the slowest.
run_tests() {
    cargo nextest run --config-file tests/nextest.toml --locked --release "${packages[@]}" "$@" 2>&1 | tee -a "$scratch/tests"
}

# The contract suite of the S3 store runs when it is told of a store: a Garage for this stage.
stage_unit() {
    if [ -x "$FLOTILLA_GARAGE" ]; then
        eval "$(GARAGE=$FLOTILLA_GARAGE sh tests/lib/garage.sh start "$scratch/garage")"
        trap 'sh tests/lib/garage.sh stop "$scratch/garage"' EXIT
    else
        skip unit-s3 "Garage is not installed: the contract suite of the S3 store did not run"
    fi
    [ -d "$FLOTILLA_AZURITE/node_modules" ] || skip unit-azure "Azurite is not installed: the contract suite of Azure did not run"
    compgen -G '/usr/lib/*/faketime/libfaketime.so.1' >/dev/null ||
        skip unit-sim "libfaketime is not installed: no cluster was simulated"
    run_tests
}

# keeps_contract KIND: the same suite on MinIO or SeaweedFS, without and with versioning.
keeps_contract() (
    local program=FLOTILLA_${1^^} ports bucket
    [ -x "${!program}" ] || { skip "stores-$1" "it is not installed"; return 0; }
    read -ra ports < <(python3 -c 'import socket
held = [socket.create_server(("127.0.0.1", 0)) for _ in range(8)]
print(*(one.getsockname()[1] for one in held))')
    sh tests/lib/store.sh serve "$1" "$scratch/$1" "${ports[@]}" >"$scratch/$1.log" 2>&1 &
    server=$!
    trap 'kill -KILL "$server"' EXIT
    sh tests/lib/store.sh buckets "${ports[0]}" || { tail "$scratch/$1.log"; return 1; }
    export FLOTILLA_TEST_S3_ENDPOINT=http://127.0.0.1:${ports[0]} AWS_ACCESS_KEY_ID=testkey AWS_SECRET_ACCESS_KEY=testsecret123
    for bucket in plain-1 versioned-1; do
        FLOTILLA_TEST_S3_BUCKET=$bucket run_tests --lib a_real_service_keeps_the_contract || return 1
    done
)

stage_stores() {
    local kind
    for kind in $FLOTILLA_STORES; do keeps_contract "$kind" || return 1; done
}

# The fuzz targets are a workspace of their own, which no other stage compiles: see docs/fuzzing.md.
stage_targets() {
    command -v c++ >/dev/null || { skip targets "there is no C++ compiler to build libFuzzer with"; return 0; }
    CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/fuzz-lints \
        cargo clippy --locked --release --manifest-path tests/fuzz/Cargo.toml -- -D warnings
}

# A longer run is `tests/fuzz/run.sh --runs 10000000`.
stage_fuzz() {
    command -v c++ >/dev/null || { skip fuzz "there is no C++ compiler to build libFuzzer with"; return 0; }
    bash tests/fuzz/run.sh 600
}

# Real clusters, which mostly wait: several at once (tests/nextest.toml).
stage_integration() { run_tests --profile integration --test it; }

stage_fast() { run_tests --profile quick --lib --status-level fail; }

stage_test() { run_tests --lib "$wanted"; }

stage_it() {
    cargo build --locked --release "${packages[@]}" --bins --test it && run_tests --profile integration --test it "$wanted"
}

stage_story() { wanted=linearizable:: stage_it; }

stage_deployments() { FLOTILLA_WHOLE=1 run_tests --profile deployments --test it; }

stage_timing() { FLOTILLA_TIMING=1 run_tests --profile timing --test it; }

# Builds each release that tests/golden has a folder for, once, and upgrades its clusters. They need not be fast.
stage_releases() {
    local folder release home
    export FLOTILLA_RELEASES=$FLOTILLA_CACHE/releases
    for folder in tests/golden/*/; do
        release=$(basename "$folder") home=$FLOTILLA_RELEASES/$(basename "$folder")
        [ -x "$home/bin/flotillactl" ] && continue
        git cat-file -e "$release^{commit}" || { skip releases "the history lacks $release"; return 0; }
        mkdir -p "$home/bin" && git archive "$release" | tar -x -C "$home" &&
            (cd "$home" && CARGO_TARGET_DIR=$scratch/releases RUSTC_WORKSPACE_WRAPPER='' CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
                CARGO_PROFILE_RELEASE_DEBUG=0 cargo build --locked --release -p flotilla-node -p flotilla-client --bins) &&
            cp "$scratch"/releases/release/{flotilla,flotillactl} "$home/bin" || return 1
    done
    run_tests --profile releases --test it
}

# measure SCRIPT ARGUMENT...: a comparison of speeds, whose exit code is 3 where a program that it needs is missing. With the
# binaries of the tests: those of a release differ in features, and their dependencies would be compiled again.
measure() {
    local status=0
    BIN=${CARGO_TARGET_DIR:-target}/release bash "$@" || status=$?
    [ $status = 3 ] || return $status
    skip "$1" "it lacks a program"
}

stage_compare() { measure benches/compare.sh --check; }

# The cost of collection beside a hundred times as many live blobs, and what it costs a load.
stage_gc() { measure benches/gc.sh cost --check && measure benches/gc.sh load --check; }

stage_costs() { run_tests --profile costs --test it; }

# The times of the slowest tests, from the lines `PASS [   1.234s] (1/2) binary name`.
slowest() {
    sed -nE 's/^ +[A-Z][A-Z0-9 /-]* \[ *([0-9.]+)s\] +(\([^)]*\) +)?/\1 /p' "$scratch/tests" | sort -u | sort -rn | head -n 25 |
        while read -r seconds name; do printf '%8.1f s  %s\n' "$seconds" "$name"; done
}

[ $# -gt 0 ] && STAGES=("$@")
for name in "${STAGES[@]}"; do
    declare -F "stage_$name" >/dev/null || { echo "no stage $name" >&2; exit 2; }
done
for name in "${STAGES[@]}"; do
    stage "$name"
    # Nothing runs without a build.
    if [ "$name" = build ] && [ ${#failed[@]} -gt 0 ] && [ "${failed[-1]}" = build ]; then break; fi
done

echo
echo "stage          time    result"
printf '%s\n' "${table[@]}"
echo "all          $(printf '%6d' $SECONDS) s"
if [ -s "$scratch/tests" ]; then
    echo
    echo "the slowest tests:"
    slowest
fi
if [ -s "$FLOTILLA_SKIP_FILE" ]; then
    echo
    echo "skipped:"
    sort -u "$FLOTILLA_SKIP_FILE"
fi
if [ ${#failed[@]} -gt 0 ]; then
    echo
    echo "FAILED: ${failed[*]}"
    exit 1
fi
