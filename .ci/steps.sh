# shellcheck shell=bash
# Runs and times the steps of a CI tier. A tier defines a function `step_NAME` for each step.

source .ci/env.sh
# Incremental state would take several GB, and a fresh clone never reuses it.
export CARGO_INCREMENTAL=0
# The summary and the check for warnings read cargo's output.
export CARGO_TERM_COLOR=never
# A test that cannot run on this machine fails instead of being skipped.
export QUORATE_TESTS_COMPULSORY=1
# The console tests save their screenshots here.
export CI_ARTIFACTS=${CI_ARTIFACTS:-$PWD/target/pictures}
export QUORATE_RELEASES=${QUORATE_RELEASES:-$PWD/../shared/releases}

logs=$PWD/target/ci
selected=() rows=()
declare -A results=() background=()

# begin "ALL STEPS" [STEP...]: selects the given steps, or all. The summary is printed on exit.
begin() {
    local all name
    read -ra all <<<"$1"
    shift
    for name; do
        [[ $name != *' '* && " ${all[*]} " == *" $name "* ]] ||
            { echo "error: unknown step $name; choose from: ${all[*]}" >&2; exit 2; }
    done
    [ $# -gt 0 ] || set -- "${all[@]}"
    selected=("$@")
    rm -rf "$logs"
    mkdir -p "$logs"
    touch "$logs/tests"
    trap finish EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM HUP
    df -h . "${TMPDIR:-/tmp}"
    [ -z "${QUORATE_CI_CACHE-}" ] || prepare_cache
}

# Keeps only third-party crates, because cargo's timestamps cannot tell two clones apart.
prepare_cache() {
    local profile
    CARGO_TARGET_DIR=$(realpath -m "$QUORATE_CI_CACHE/target")
    export CARGO_TARGET_DIR
    [ -d "$CARGO_TARGET_DIR" ] || return 0
    for profile in dev release simulation; do
        cargo clean --locked --quiet --workspace --profile "$profile"
    done
    cargo clean --locked --quiet --workspace --profile fuzz --target "$(rustc --print host-tuple)"
    if [ "$(du -sm "$CARGO_TARGET_DIR" | cut -f1)" -gt "${QUORATE_CI_CACHE_MAX_MIB:-10240}" ]; then
        echo "removing $CARGO_TARGET_DIR, which exceeds QUORATE_CI_CACHE_MAX_MIB"
        rm -rf "$CARGO_TARGET_DIR"
    fi
}

# Returns whether any of the given steps is selected.
is_selected() {
    local name
    for name; do [[ " ${selected[*]} " != *" $name "* ]] || return 0; done
    return 1
}

has_failed() { [ "${results[$1]-}" = FAILED ]; }

# record NAME EXIT_CODE START
record() {
    if [ "$2" -eq 0 ]; then results[$1]=ok; else results[$1]=FAILED; fi
    rows+=("$(printf '%6d s  %-7s %s' $((SECONDS - $3)) "${results[$1]}" "$1")")
}

# Runs the selected ones of the given steps. Never call this in a condition, or before `&&` or `||`:
# bash would then ignore failed commands inside the steps.
run() {
    local name start
    for name; do
        is_selected "$name" || continue
        start=$SECONDS
        printf '\n== %s (at %s s)\n' "$name" "$start"
        set +e
        (set -e; "step_$name")
        record "$name" $? "$start"
        set -e
    done
}

# start_job NAME COMMAND...: runs a command in the background, in a session of its own.
start_job() {
    setsid bash -c 'time "$@"' "$@" >"$logs/$1" 2>&1 &
    background[$1]=$!
}

# Like `start_job`, but the command yields the CPU to all other processes. A kernel with autogroups
# first divides the CPU between sessions, so the job also lowers the share of its own session.
start_idle_job() {
    local lower='[ ! -e /proc/self/autogroup ] || echo 19 >/proc/self/autogroup; exec "$@"'
    start_job "$1" sh -c "$lower" sh chrt --idle 0 "${@:2}"
}

# Waits for a job if it was started, and prints its output.
await_job() {
    local start=$SECONDS code=0
    [ -n "${background[$1]-}" ] || return 0
    printf '\n== wait for %s (at %s s)\n' "$1" "$start"
    wait "${background[$1]}" || code=$?
    unset "background[$1]"
    cat "$logs/$1"
    record "wait for $1" "$code" "$start"
}

# run_tests TIMEOUT COMMAND...: runs tests once, and fails if none ran. A failed test is never
# retried, because that could hide a real race. By the timeout, the output names any hung test.
run_tests() {
    timeout "$@" 2>&1 | tee -a "$logs/tests" | tee "$logs/latest-tests"
    grep -aq '^test result: ok\. [1-9]' "$logs/latest-tests" ||
        { echo "error: no test ran" >&2; return 1; }
}

# A test can start its own binary again, so only the last result of each binary counts.
print_test_times() {
    awk '
        /^ +(Running|Doc-tests) / {
            name = $NF
            gsub(/^.*\/|-[0-9a-f]+\)$/, "", name)
            names[++count] = name ($1 == "Running" ? "" : " (doc tests)")
        }
        /^test result: / { lines[count] = $0 }
        END {
            if (count) print "\ntest binaries:"
            for (at = 1; at <= count; at++) {
                last = split(lines[at], word)
                if (!last) { printf "%6s s  %-7s %s: did not finish\n", "?", "FAILED", names[at]; continue }
                sub(/\.$/, "", word[3])
                printf "%6.0f s  %-7s %s: %d run, %d ignored\n",
                    word[last], word[3], names[at], word[4] + word[6], word[8]
                passed += word[4]
                failed += word[6]
            }
            if (count) printf "tests: %d passed, %d failed\n", passed, failed
        }' "$logs/tests"
}

# People read the end of the log first, and some CI systems keep only the end.
finish() {
    local code=$? name pid
    set +e
    for pid in "${background[@]}"; do kill -- "-$pid" 2>/dev/null; done
    for name in "${!results[@]}"; do ! has_failed "$name" || code=1; done
    for name in "${selected[@]}"; do
        [ -z "${results[$name]-}" ] || continue
        rows+=("$(printf '%8s  %-7s %s' '' 'NOT RUN' "$name")")
        code=1
    done
    printf '\n== summary\n'
    sed -n '/^---- .* stdout ----$/,/^failures:$/p' "$logs/tests" | cut -c1-2000 | head -n 100
    grep -a '^test .* FAILED$' "$logs/tests"
    print_test_times
    record total "$code" 0
    printf '%s\n' '' steps: "${rows[@]}"
    exit "$code"
}
