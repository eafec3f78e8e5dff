# shellcheck shell=bash
# Part of tests/run.sh: its stages. Each builds the whole workspace: a single package would select other features, and compile the
# dependencies again.

# Exit code of a stage that did not run.
SKIPPED=77
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Cargo's flags for all tests. `--tests` would leave out the integration tests, which have `test = false`.
ALL_TESTS=(--lib --bins --test '*')
# The same for all that can be compiled. `--benches` stands for the unit tests of libraries and programs.
ALL_TARGETS=(--lib --bins --examples --benches --test '*')

# Six slots per core let three usual tests share a core. The cap keeps a large machine from overloading its disk.
pool_slots=$((6 * $(nproc)))
POOL=(--profile integration --test-threads $((pool_slots < 24 ? pool_slots : 24)))

# report_skip TEXT: says that something did not run, now and in the summary.
report_skip() { echo "$1" | tee -a "$scratch/skipped"; }

# needs NEED: ends the stage as skipped if FLOTILLA_MAY_SKIP names the need.
needs() {
    may_skip "$1" || return 0
    report_skip "stage $name: needs $1"
    exit $SKIPPED
}

# An incremental, lightly optimised build for daily work.
use_quick_build() { export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/lib/quick.sh CARGO_INCREMENTAL=1; }

stage_fmt() { cargo fmt --all --check && cargo fmt --manifest-path tests/fuzz/Cargo.toml --check; }

# The profile is the one of all other stages, so that macros and build scripts are compiled once.
stage_clippy() { cargo clippy --locked --release --workspace "${ALL_TARGETS[@]}" --keep-going -- -D warnings; }

stage_shellcheck() {
    needs shellcheck
    shellcheck --external-sources --check-sourced .ci/run tests/lib/rustc.sh tests/lib/store.sh tests/run.sh \
        benches/report.sh benches/transfers.sh benches/secure.sh benches/rollout.sh benches/rollout-shapes.sh benches/features.sh \
        deploy/package.sh deploy/compose/setup.sh deploy/compose/upgrade-garage.sh deploy/helm/flotilla/files/write-hosts.sh
}

# check_advisories CONFIG: fetches the advisory database, a git repository, and checks the dependencies against it.
check_advisories() { "$cargo_deny" --locked check --config "$1" advisories; }

# check_with_advisory ID PACKAGE: the same check with a database of our own, which gets one more advisory first.
check_with_advisory() {
    local db=$scratch/advisories
    mkdir -p "$db/crates/$2"
    # shellcheck disable=SC2016 # the backticks are Markdown
    printf '```toml\n[advisory]\nid = "%s"\npackage = "%s"\ndate = "2020-01-01"\n\n[versions]\npatched = []\n```\n\n# Stand-in\n' \
        "$1" "$2" >"$db/crates/$2/$1.md"
    { [ -d "$db/.git" ] || git init -q -b main "$db"; } && git -C "$db" add . &&
        git -C "$db" -c user.name=tests -c user.email=tests@localhost commit -qm "$1" || return 2
    sed "/^\[advisories\]/a db-path = \"$scratch/advisory-dbs\"" deny.toml >"$scratch/deny.toml"
    GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=url.file://$db.insteadOf GIT_CONFIG_VALUE_0=https://github.com/RustSec/advisory-db \
        check_advisories "$scratch/deny.toml" >"$scratch/advisories.log" 2>&1
}

stage_deny() {
    needs cargo-deny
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
        report_skip "advisories: their database cannot be fetched"
    fi
}

stage_doc() { RUSTDOCFLAGS='-D warnings' cargo doc --locked --release --workspace --no-deps --quiet; }

stage_build() { cargo build --locked --release --workspace "${ALL_TARGETS[@]}"; }

# libraries ARGUMENT...: builds, and prints the files of the libraries that this build uses. Their names have a hash of their
# features and of those of their dependencies.
libraries() {
    cargo build --locked --release --quiet --message-format json "$@" | grep -oE '/deps/lib[^/"]+\.(rmeta|so)"' | tr -d '"' | sort -u
}

# The README's first command must compile nothing that the tests compile again.
stage_features() {
    local twice
    libraries >"$scratch/of-programs" && libraries --workspace "${ALL_TARGETS[@]}" >"$scratch/of-tests" || return 1
    twice=$(comm -23 "$scratch/of-programs" "$scratch/of-tests")
    [ -n "$twice" ] || return 0

    echo "The tests compile these libraries again:"
    echo "$twice"
    echo "Add the features that only the tests turn on, marked with >, to tests/features/Cargo.toml:"
    local tree=(cargo tree --locked --prefix none --no-dedupe --format '{p} {f}')
    diff <("${tree[@]}" --edges normal,build | sort -u) <("${tree[@]}" --workspace | sort -u) | grep -A 2 '^<'
    return 1
}

# declared_needs ARGUMENT...: prints `TEST NEED...` for each test with `#[ignore = "needs ..."]` in these targets of cargo. Only
# the test programs know the reasons: they print them when they are asked to run an ignored test.
declared_needs() {
    local cargo_test=(cargo test --quiet --locked --release --workspace "$@" -- --format pretty) names
    names=$("${cargo_test[@]}" --list --ignored | sed -n 's/: test$//p') || return 1
    xargs --no-run-if-empty "${cargo_test[@]}" --exact <<<"$names" | sed -n 's/^test \(.*\) \.\.\. ignored, needs/\1/p' | tr -d ,
}

# without_skipped ARGUMENT...: prints a filter of nextest for the tests that need nothing that FLOTILLA_MAY_SKIP names.
without_skipped() {
    local test test_needs need
    echo 'all()'
    [ -n "${FLOTILLA_MAY_SKIP:-}" ] && [ "$ignored" != default ] || return 0
    declared_needs "$@" | while read -r test test_needs; do
        for need in $test_needs; do
            may_skip "$need" || continue
            report_skip "$test: needs $need" >/dev/null
            echo "- test(=$test)"
            break
        done
    done
}

# run_tests TARGETS ARGUMENT...: `cargo nextest run`, whose output is kept for the summary. TARGETS is one flag of cargo,
# or `all`. It leaves out the tests of the filter `left_out`.
run_tests() {
    local filter status targets=("$1")
    [ "$1" != all ] || targets=("${ALL_TESTS[@]}")
    shift
    filter=$(without_skipped "${targets[@]}") || return 1
    cargo nextest run --config-file tests/nextest.toml --locked --release --workspace --run-ignored "$ignored" \
        --filterset "$filter${left_out:+ - $left_out}" "${targets[@]}" "$@" 2>&1 | tee -a "$scratch/tests"
    status=$?
    # 4 means that no test ran. That is no failure if FLOTILLA_MAY_SKIP has left out the whole stage.
    if [ $status = 4 ] && [ "$filter" != 'all()' ] && [ -z "${wanted:-}" ]; then return $SKIPPED; fi
    return $status
}

# run_usual_tests TARGETS ARGUMENT...: the same without `long_tests`, and without those of the stages `stores` and `deadlines`.
run_usual_tests() {
    local left_out='test(::a_real_service_) - (binary(it) & test(::deadlines::))'
    if [ ${#long_tests[@]} -gt 0 ]; then
        left_out+=" - test(/^($(IFS='|' && echo "${long_tests[*]}"))/)"
        report_skip "long tests, which tests/run.sh deep runs: ${long_tests[*]}" >/dev/null
    fi
    run_tests "$@"
}

# The stages `unit` and `integration` at once, so that tests that wait overlap with those that compute.
stage_pool() { run_usual_tests all "${POOL[@]}"; }

stage_deadlines() {
    # Otherwise the nodes' fsyncs could wait for the output of the build.
    sync
    FLOTILLA_TIMING=1 run_tests --test=it --profile deadlines
}

stage_unit() { run_usual_tests --tests; }

# The tests of the S3 driver find their Garage in the environment, whose keys must not reach other tests.
test_on_garage() (
    needs garage
    trap 'sh tests/lib/garage.sh stop "$scratch/garage"' EXIT
    eval "$(GARAGE=$FLOTILLA_GARAGE sh tests/lib/garage.sh start "$scratch/garage")"
    ignored=only run_tests --lib ::a_real_service_
)

# keeps_contract KIND: the contract of a blob store on MinIO, SeaweedFS or Ceph, without and with versioning.
keeps_contract() (
    needs "$1"
    read -ra ports < <(python3 -c 'import socket
held = [socket.create_server(("127.0.0.1", 0)) for _ in range(8)]
print(*(one.getsockname()[1] for one in held))')
    sh tests/lib/store.sh serve "$1" "$scratch/$1" "${ports[@]}" >"$scratch/$1.log" 2>&1 &
    server=$!
    trap 'kill -KILL "$server"' EXIT
    sh tests/lib/store.sh buckets "${ports[0]}" || { tail "$scratch/$1.log"; return 1; }
    export FLOTILLA_TEST_S3_ENDPOINT=http://127.0.0.1:${ports[0]} AWS_ACCESS_KEY_ID=testkey AWS_SECRET_ACCESS_KEY=testsecret123
    for bucket in plain-1 versioned-1; do
        FLOTILLA_TEST_S3_BUCKET=$bucket FLOTILLA_MAY_SKIP='' ignored=only \
            run_tests --lib a_real_service_keeps_the_contract || return 1
    done
)

stage_stores() {
    local kind status=$SKIPPED
    for kind in garage $FLOTILLA_STORES; do
        if [ "$kind" = garage ]; then test_on_garage; else keeps_contract "$kind"; fi
        case $? in 0) status=0 ;; "$SKIPPED") ;; *) return 1 ;; esac
    done
    return $status
}

# The fuzz targets are a workspace of their own, which no other stage compiles: see tests/fuzz/README.md.
stage_targets() {
    needs g++
    CARGO_TARGET_DIR=$target/fuzz-lints cargo clippy --locked --release --manifest-path tests/fuzz/Cargo.toml -- -D warnings
}

# A longer run is `tests/fuzz/run.sh --runs 10000000`.
stage_fuzz() {
    needs g++
    bash tests/fuzz/run.sh 600
}

# In `deep`, these tests keep all cores busy for many minutes. Beside them, other tests miss their time limits, and so do they.
CHURN='test(/^churn::nothing_promised/)'
CRASHES='test(/^crash::nothing_promised/)'
ACCIDENTS='test(/^disaster::random::the_promises/)'

# Real clusters, which mostly wait: several at once (tests/nextest.toml).
stage_integration() {
    [ ${#long_tests[@]} = 0 ] || { run_usual_tests --test=it "${POOL[@]}"; return; }
    # The stage `timing` has the deadlines.
    left_out="($CHURN | $CRASHES | $ACCIDENTS | test(::deadlines::))" run_tests --test=it "${POOL[@]}"
}

# run_alone FILTER: runs these integration tests one at a time.
run_alone() { left_out="not $1" run_tests --test=it --profile integration --test-threads 1; }

stage_churn() { run_alone "$CHURN"; }

stage_crashes() { run_alone "$CRASHES"; }

stage_accidents() { run_alone "$ACCIDENTS"; }

stage_fast() { run_tests --lib --profile quick --status-level fail; }

stage_test() { run_tests --lib --bins "$wanted"; }

stage_it() {
    cargo build --locked --release --workspace --bins --examples --test it &&
        ignored=all run_tests --test=it "${POOL[@]}" "$wanted"
}

stage_story() { wanted=linearizable:: stage_it; }

stage_stress() {
    local lane lanes=() status=0
    stage_build || return 1
    while :; do :; done &
    busy=$!
    trap 'kill "$busy"' EXIT
    # Without --fail-fast, nextest's exit code is that of the last run alone.
    for _ in 1 2 3 4; do
        ignored=all run_tests --test=it --lib --profile integration --test-threads 1 --stress-count 5 --fail-fast "$wanted" &
        lanes+=($!)
    done
    for lane in "${lanes[@]}"; do wait "$lane" || status=1; done
    return $status
}

# What a newcomer types: a debug build, and all tests of a crate in one process. The stage `unit` has the long forms, which
# would take hours without optimisation.
stage_plain() (
    unset RUSTC_WRAPPER "${!long_forms[@]}"
    cargo test --locked
)

stage_deployments() { FLOTILLA_WHOLE=1 ignored=all run_tests --test=it --profile deployments; }

# build_releases FOLDER...: builds the releases of these folders in tests/golden, once. They need not be fast.
build_releases() {
    local folder release home
    export FLOTILLA_RELEASES=$FLOTILLA_CACHE/releases
    for folder in "$@"; do
        release=$(basename "$folder") home=$FLOTILLA_RELEASES/$(basename "$folder")
        [ -x "$home/bin/flotillactl" ] && continue
        git cat-file -e "$release^{commit}" || { echo "the history lacks $release: fetch all of it"; return 1; }
        mkdir -p "$home/bin" && git archive "$release" | tar -x -C "$home" &&
            (cd "$home" && CARGO_TARGET_DIR=$scratch/releases CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
                CARGO_PROFILE_RELEASE_DEBUG=0 cargo build --locked --release -p flotilla-node -p flotilla-client --bins) &&
            cp "$scratch"/releases/release/{flotilla,flotillactl} "$home/bin" || return 1
    done
}

stage_releases() { build_releases tests/golden/*/ && ignored=all run_tests --test=it --profile releases; }

stage_soak() { build_releases tests/golden/e437151 && ignored=all run_tests --test=it --profile soak --no-capture; }

# with_dist COMMAND...: runs a measurement with programs that are optimised like those of the packages.
with_dist() {
    cargo build --locked --profile dist --workspace --exclude flotilla-features &&
        BIN=$target/dist FLOTILLA_BIN=$target/dist/flotilla ignored=all "$@"
}

# Finds the modules of tests/it that have a time limit. Prints `| test(...)` for each, to be appended to a nextest filter.
timed_modules() {
    local file module
    grep -rlE '(in_time|is_timed)\(' tests/it | while read -r file; do
        module=${file#tests/it/}
        module=${module%.rs}

        # A file without tests has helpers for its parent module.
        if [[ $module = */mod ]] || ! grep -q '#\[tokio::test' "$file"; then module=${module%/*}; fi
        echo "| test(/^${module//\//::}::\w+$/)"
    done
}

stage_timing() {
    # The limit of the `hostile` tests is in their HTTP client, tests/src/wire.rs.
    local timed
    timed="test(::deadlines::) | test(::measurements::) | test(/^hostile::/) $(timed_modules)"

    # A small sample of the failure table, because its rows run concurrently and would slow each other down.
    left_out="not ($timed)" FLOTILLA_TIMING=1 with_dist run_tests --test=it --profile timing
}

stage_compare() { with_dist bash benches/compare.sh --check; }

# The cost of collection beside a hundred times as many live blobs, and what it costs a load.
stage_gc() { with_dist bash benches/gc.sh cost --check && with_dist bash benches/gc.sh load --check; }

stage_costs() { with_dist run_tests --test=it --profile costs; }
