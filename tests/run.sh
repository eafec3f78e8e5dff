#!/usr/bin/env bash
# Runs the tests. docs/testing.md describes them.
#
#   tests/run.sh              format, lints, and all tests that need only our programs; needs no root
#   tests/run.sh real         the other tests, with real clients, stores, a browser and Kubernetes;
#                             needs root on Debian and micromamba, and installs these programs
#   tests/run.sh deep         both in their long forms, the long tests, rustdoc, limits of time, upgrades and fuzzing; takes hours
#   tests/run.sh [real | deep] STAGE...
#                             only some stages
#
#   tests/run.sh quick        format, lints, the fast unit tests, and one story on three nodes
#   tests/run.sh test NAME    the unit tests whose names contain NAME
#   tests/run.sh it NAME      the same for integration tests, including those that need real programs
#   tests/run.sh stress NAME  runs tests of both kinds 20 times, four at once, beside a busy loop
#
# Environment:
#   FLOTILLA_CACHE            folder for tools; ~/.cache/flotilla by default
#   FLOTILLA_MAY_SKIP         what this machine lacks, such as "cosign kubernetes"; tests that need it are skipped
#   FLOTILLA_NO_INSTALL=1     install nothing

# Job control: each stage is a process group of its own, so that all of it can be stopped.
set -muo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1

usage() { sed -n '2,/^$/s/^# \?//p' tests/run.sh; }

refuse() {
    echo "tests/run.sh: $1; see tests/run.sh --help" >&2
    exit 2
}

[ "${1:-}" != deep ] || ENGINE_SUITE=${ENGINE_SUITE:-sid}
source tests/lib/install.sh
source tests/lib/stages.sh

export AWS_EC2_METADATA_DISABLED=true
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
stages=(nextest fmt clippy build unit integration)
# The value of nextest's --run-ignored. A test that needs root or a foreign program is marked as ignored.
ignored=default
# Beginnings of the names of the tests that only `deep` runs, and `test`, `it` and `stress` by name.
long_tests=(
    # They need a machine for themselves, or move gigabytes.
    deploy::kubernetes:: deploy::compose:: crowds::a_crowd disaster::moves::a_directory memory::eight_large hostile::memory::
    pull_through::speed::
    # Model checks that keep both cores busy for minutes.
    metadata::state::tests::space::{links_,manifests_,objects_,what_was_deleted,a_deleted_repository,every_mutant}
    outage::model::each_rule
    # Variants of tests that CI runs.
    churn::nothing_promised_is_lost_on_a_store conformance::one_node conformance::three_nodes_behind_haproxy
    # It needs a program without a lasting version.
    client_matrix::notation
)

case ${1:-} in
-h | --help | help)
    usage
    exit 0
    ;;
real)
    shift
    stages=(install shellcheck targets deny build unit stores integration)
    ignored=only
    ;;
deep)
    shift
    stages=(install fmt clippy doc shellcheck targets deny build unit stores integration)
    stages+=(churn plain deployments releases fuzz timing compare gc costs)
    ignored=all
    long_tests=()
    DEBIAN_PACKAGES+=(samba-ad-dc samba-ad-provision)
    export FLOTILLA_STORES=${FLOTILLA_STORES:-minio seaweedfs}
    export FLOTILLA_LAYER_MIB=${FLOTILLA_LAYER_MIB:-1024} FLOTILLA_CHURN_SECONDS=${FLOTILLA_CHURN_SECONDS:-1800}
    export FLOTILLA_PULLS=${FLOTILLA_PULLS:-1000} FLOTILLA_EVENT_KILLS=${FLOTILLA_EVENT_KILLS:-20}
    export FLOTILLA_FAILOVERS=${FLOTILLA_FAILOVERS:-100} FLOTILLA_CRASHES=${FLOTILLA_CRASHES:-100}
    export FLOTILLA_WRITES=${FLOTILLA_WRITES:-10000} FLOTILLA_SIM_SEEDS=${FLOTILLA_SIM_SEEDS:-500}
    export FLOTILLA_STORY_CHAPTERS=${FLOTILLA_STORY_CHAPTERS:-20} FLOTILLA_HISTORY_ROUNDS=${FLOTILLA_HISTORY_ROUNDS:-12}
    export FLOTILLA_CHURN_REST_MS=${FLOTILLA_CHURN_REST_MS:-0} FLOTILLA_CACHE_ON_S3=${FLOTILLA_CACHE_ON_S3:-1}
    export FLOTILLA_DISASTERS=${FLOTILLA_DISASTERS:-20} FLOTILLA_POLICIES=${FLOTILLA_POLICIES:-10000}
    export FLOTILLA_CONFIGURATIONS=${FLOTILLA_CONFIGURATIONS:-600}
    ;;
quick)
    shift
    stages=(nextest fmt clippy fast story)
    use_quick_build
    ;;
test | it | stress)
    [ $# = 2 ] || refuse "$1 takes one name"
    stages=(nextest "$1")
    wanted=$2
    [ "$1" = stress ] || use_quick_build
    shift 2
    ;;
esac
export FLOTILLA_STORES=${FLOTILLA_STORES:-minio}
[ $# = 0 ] || stages=("$@")
for name in "${stages[@]}"; do
    declare -F "stage_$name" >/dev/null || refuse "there is no stage $name"
done

scratch=$(mktemp -d)
touch "$scratch/skipped" "$scratch/tests"
table=()
failed=()
child=

on_exit() {
    if [ -n "$child" ]; then kill -TERM -- "-$child" 2>/dev/null; wait "$child" 2>/dev/null; fi
    rm -rf "$scratch"
}
trap on_exit EXIT
trap 'exit 130' INT TERM

# Runs a stage in the background, so that a signal reaches this shell at once; records its time and result.
stage() {
    local name=$1 start=$SECONDS result=ok
    echo
    echo "==> $name"
    "stage_$name" </dev/null &
    child=$!
    wait "$child"
    case $? in
    0) ;;
    "$SKIPPED") result=skipped ;;
    *) result=FAILED && failed+=("$name") ;;
    esac
    child=
    table+=("$(printf '%-12s %6d s  %s' "$name" $((SECONDS - start)) "$result")")
    echo "<== $name: $result in $((SECONDS - start)) s"
    [ $result != FAILED ]
}

# The times of the slowest tests, from the lines `PASS [   1.234s] (1/2) binary name`.
slowest() {
    sed -nE 's/^ +[A-Z][A-Z0-9 /-]* \[ *([0-9.]+)s\] +(\([^)]*\) +)?/\1 /p' "$scratch/tests" | sort -u | sort -rn | head -n 10 |
        while read -r seconds name; do printf '%8.1f s  %s\n' "$seconds" "$name"; done
}

for name in "${stages[@]}"; do
    stage "$name" && continue
    # The later stages depend on these.
    case $name in nextest | install | build) break ;; esac
done

echo
echo "stage          time    result"
printf '%s\n' "${table[@]}"
echo "all          $(printf '%6d' $SECONDS) s"
if [ -s "$scratch/tests" ]; then
    echo
    echo "the slowest tests:"
    slowest
    echo
    grep -E '^ +Summary' "$scratch/tests"
    [ $ignored != default ] || echo "Skipped tests need real programs (tests/run.sh real) or a quiet machine (tests/run.sh deep)."
fi
if [ -s "$scratch/skipped" ]; then
    echo
    echo "left out:"
    sort -u "$scratch/skipped"
fi
if [ ${#failed[@]} -gt 0 ]; then
    echo
    echo "FAILED: ${failed[*]}"
    exit 1
fi
