#!/usr/bin/env bash
# Runs the tests. tests/README.md describes them.
#
#   tests/run.sh              format, lints, and all tests that need only our programs; needs no root
#   tests/run.sh real         the other tests, with real clients, stores, a browser and Kubernetes;
#                             needs root on Debian and micromamba, and installs these programs
#   tests/run.sh all          both in one pool, as CI runs them
#   tests/run.sh deep         both in their long forms, the long tests, limits of time, upgrades and fuzzing; takes hours
#   tests/run.sh [real | all | deep] STAGE...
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

# `deep` takes docker and containerd from Debian's newest suite.
[ "${1:-}" != deep ] || ENGINE_SUITE=${ENGINE_SUITE:-sid}
source tests/lib/install.sh
source tests/lib/stages.sh
source tests/lib/runner.sh

export AWS_EC2_METADATA_DISABLED=true
export RUSTC_WRAPPER=$PWD/tests/lib/rustc.sh
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
stages=(nextest fmt build features deadlines pool)
# Stages that run beside the stage `pool`, in the CPU time that it leaves.
lints=(clippy)
# The value of nextest's --run-ignored. A test that needs root or a foreign program is marked as ignored.
ignored=default
# Beginnings of the names of the tests that only `deep` runs, and `test`, `it` and `stress` by name.
long_tests=(
    # They need a machine for themselves, or move gigabytes.
    deploy::compose:: crowds::a_crowd disaster::moves::a_directory memory::eight_large hostile::memory::
    pull_through::speed::
    # It needs a program without a lasting version.
    client_matrix::notation
)
# The variables that make tests longer, with their values in `deep`.
declare -A long_forms=(
    [FLOTILLA_LAYER_MIB]=1024 [FLOTILLA_CHURN_SECONDS]=1800
    [FLOTILLA_PULLS]=1000 [FLOTILLA_EVENT_KILLS]=20
    [FLOTILLA_FAILOVERS]=100 [FLOTILLA_CRASHES]=100
    [FLOTILLA_WRITES]=10000 [FLOTILLA_SIM_SEEDS]=500
    [FLOTILLA_STORY_CHAPTERS]=20 [FLOTILLA_HISTORY_ROUNDS]=12
    [FLOTILLA_CHURN_REST_MS]=0 [FLOTILLA_CACHE_ON_S3]=1
    [FLOTILLA_DISASTERS]=20 [FLOTILLA_POLICIES]=10000
    [FLOTILLA_CONFIGURATIONS]=600 [FLOTILLA_CONTENT_SEEDS]=200
    [FLOTILLA_RANDOM_SEEDS]=200 [FLOTILLA_RANDOM_SHRINK]=60
)

case ${1:-} in
-h | --help | help)
    usage
    exit 0
    ;;
real)
    shift
    stages=(install build stores deadlines pool)
    lints=(shellcheck deny targets)
    ignored=only
    ;;
all)
    shift
    stages=(install fmt build features stores deadlines pool)
    lints=(clippy doc shellcheck deny targets)
    ignored=all
    ;;
deep)
    shift
    stages=(install fmt clippy doc shellcheck targets deny build features unit stores integration)
    stages+=(churn crashes accidents plain deployments releases soak fuzz timing compare gc costs)
    lints=()
    ignored=all
    long_tests=()
    DEBIAN_PACKAGES+=(samba-ad-dc samba-ad-provision)
    export FLOTILLA_STORES=${FLOTILLA_STORES:-minio seaweedfs ceph}
    for variable in "${!long_forms[@]}"; do
        export "$variable=${!variable:-${long_forms[$variable]}}"
    done
    ;;
quick)
    shift
    stages=(nextest fmt clippy fast story)
    lints=()
    use_quick_build
    ;;
test | it | stress)
    [ $# = 2 ] || refuse "$1 takes one name"
    stages=(nextest "$1")
    lints=()
    wanted=$2
    [ "$1" = stress ] || use_quick_build
    shift 2
    ;;
esac
export FLOTILLA_STORES=${FLOTILLA_STORES:-minio}
if [ $# -gt 0 ]; then
    stages=("$@")
    lints=()
fi
for name in "${stages[@]}"; do
    declare -F "stage_$name" >/dev/null || refuse "there is no stage $name"
done

scratch=$(mktemp -d)
touch "$scratch"/{skipped,tests,results}
child=
lints_child=

on_exit() {
    local group
    for group in $child $lints_child; do
        kill -TERM -- "-$group" 2>/dev/null
        wait "$group" 2>/dev/null
    done
    rm -rf "$scratch"
}
trap on_exit EXIT
trap 'exit 130' INT TERM

# Stages run in the background, so that a signal reaches this shell at once.
for name in "${stages[@]}"; do
    if [ "$name" = pool ] && [ ${#lints[@]} -gt 0 ]; then
        run_beside_tests "${lints[@]}" </dev/null &
        lints_child=$!
    fi

    run_stage "$name" </dev/null &
    child=$!
    wait "$child"
    status=$?
    child=

    # The later stages depend on these.
    if [ $status != 0 ] && [[ $name =~ ^(nextest|install|build)$ ]]; then break; fi
done

if [ -n "$lints_child" ]; then
    touch "$scratch/tests-ended"
    wait "$lints_child"
    lints_child=
fi

print_summary
if [ "$ignored" = default ] && [ -s "$scratch/tests" ]; then
    echo "Skipped tests need real programs (tests/run.sh real) or a quiet machine (tests/run.sh deep)."
fi

# A stage that was killed has no result, and has not passed.
failed=()
for name in "${stages[@]}" "${lints[@]}"; do
    has_passed "$name" || failed+=("$name")
done
if [ ${#failed[@]} -gt 0 ]; then
    echo
    echo "FAILED or not run: ${failed[*]}"
    exit 1
fi
