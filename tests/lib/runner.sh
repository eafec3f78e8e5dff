# shellcheck shell=bash
# Part of tests/run.sh: runs stages, and reports their results. Each stage adds a line `NAME RESULT SECONDS CPU_SECONDS` to the file
# `results`.

# run_stage NAME: runs a stage in a subshell, and records its result. Fails if the stage has failed.
run_stage() {
    local name=$1 result=ok seconds user system
    local TIMEFORMAT='%0R %0U %0S'
    # The stage gets a signal itself. This shell outlasts it, so that its caller waits until the stage has stopped its servers.
    trap 'exit 130' TERM

    echo
    echo "==> $name"
    # Only the line of `time` goes to the file. The stage writes to the real stderr, which is descriptor 3 meanwhile.
    { time ("stage_$name" 2>&3 3>&-); } 3>&2 2>"$scratch/$name.time"
    case $? in
    0) ;;
    "$SKIPPED") result=skipped ;;
    *) result=FAILED ;;
    esac

    read -r seconds user system < <(tail -n 1 "$scratch/$name.time")
    echo "$name $result $seconds $((user + system))" >>"$scratch/results"
    echo "<== $name: $result in $seconds s"
    [ $result != FAILED ]
}

# run_beside_tests NAME...: runs these stages with the lowest priority, and prints the output of each in one piece.
run_beside_tests() {
    local name
    renice --priority 19 --pid $BASHPID >/dev/null

    # Only one cargo at a time can use the build folder, and nextest needs it until it names the profile of the pool.
    until grep -q 'nextest profile: .*integration' "$scratch/tests" || [ -e "$scratch/tests-ended" ]; do sleep 1; done

    for name in "$@"; do
        run_stage "$name" >"$scratch/$name.log" 2>&1
        cat "$scratch/$name.log"
    done
}

# has_passed NAME: true if this stage has run and has not failed.
has_passed() { grep -qE "^$1 (ok|skipped) " "$scratch/results" && ! grep -q "^$1 FAILED " "$scratch/results"; }

# The times of the slowest tests, from the lines `PASS [   1.234s] (1/2) binary name`.
slowest() {
    sed -nE 's/^ +[A-Z][A-Z0-9 /-]* \[ *([0-9.]+)s\] +(\([^)]*\) +)?/\1 /p' "$scratch/tests" | sort -u | sort -rn | head -n 10 |
        while read -r seconds name; do printf '%8.1f s  %s\n' "$seconds" "$name"; done
}

# The failed tests, and the first lines of their panics. CI keeps only the end of its log.
failures() {
    grep -E '^ +(FAIL|TIMEOUT|ABORT|SIG[A-Z]+) \[' "$scratch/tests" | awk '!seen[$NF]++ { print "    " $NF }' | head -n 10
    awk '/^ +thread .* panicked at / && !seen[$0]++ { left = 3 } left-- > 0' "$scratch/tests" | cut -c -300 | head -n 15
}

print_summary() {
    local name result seconds cpu all_cpu=0

    echo
    echo "stage            time       CPU  result"
    while read -r name result seconds cpu; do
        printf '%-12s %6d s  %6d s  %s\n' "$name" "$seconds" "$cpu" "$result"
        all_cpu=$((all_cpu + cpu))
    done <"$scratch/results"
    printf '%-12s %6d s  %6d s\n' all $SECONDS $all_cpu

    if [ -s "$scratch/tests" ]; then
        echo
        echo "the slowest tests:"
        slowest
        echo
        grep -E '^ +Summary' "$scratch/tests"
    fi
    if [ -s "$scratch/skipped" ]; then
        echo
        echo "left out:"
        sort -u "$scratch/skipped"
    fi
    if grep -q '^error: test run failed' "$scratch/tests"; then
        echo
        echo "failed tests:"
        failures
    fi
}
