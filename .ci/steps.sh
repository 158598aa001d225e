# shellcheck shell=bash
# Runs and times the steps of a CI tier. A tier defines a function `step_NAME` for each step.

source .ci/env.sh
# Incremental state would take several GB, and a fresh clone never reuses it.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# The summary reads cargo's output.
export CARGO_TERM_COLOR=never
# A test that cannot run on this machine fails instead of being skipped.
export QUORATE_TESTS_COMPULSORY=1
export QUORATE_TESTS_FULL=1
# Without released binaries, the upgrade test compiles each release.
export QUORATE_RELEASES=${QUORATE_RELEASES:-$PWD/../shared/releases}
# The console tests save their screenshots here.
export CI_ARTIFACTS=${CI_ARTIFACTS:-$PWD/target/pictures}
[ -z "${QUORATE_CI_CACHE-}" ] || CARGO_TARGET_DIR=$(realpath -m "$QUORATE_CI_CACHE/target")
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR=$target
# Type checks have a folder of their own, because a build locks its folder against `cargo test`.
lint_target=$target/lint
lint() { cargo "$1" --locked --keep-going --target-dir "$lint_target" "${@:2}"; }

logs=$PWD/target/ci${QUORATE_CI_NAME:+-${QUORATE_CI_NAME//\//-}}
selected=()
declare -A background=()

# Prints the commit of the checkout, or nothing if the files differ from it.
clean_commit() { [ -n "$(git status --porcelain -- ':!.ci/passed')" ] || git rev-parse HEAD; }

# begin "ALL STEPS" [STEP...]: selects the given steps, or all. The summary is printed on exit.
# In a lane, this runs the steps and exits.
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
    if [ -n "${QUORATE_CI_LANE-}" ]; then
        SECONDS=$QUORATE_CI_LANE
        run "$@"
        exit 0
    fi
    rm -rf "$logs"
    mkdir -p "$logs"
    touch "$logs/steps"
    trap finish EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM HUP
    df -h . "${TMPDIR:-/tmp}"
    [ -z "${QUORATE_CI_CACHE-}" ] || prepare_cache
}

# Cargo's timestamps cannot tell two clones apart, so our own crates are kept only for the same
# clone at the same commit.
prepare_cache() {
    local profile commit
    commit=$(clean_commit)
    mkdir -p "$target"
    if [ -n "$commit" ] && grep -qsxF "$PWD $commit" "$target/built-from"; then return; fi
    for profile in dev release simulation; do
        cargo clean --locked --quiet --workspace --profile "$profile"
    done
    cargo clean --locked --quiet --workspace --profile fuzz --target "$(rustc --print host-tuple)"
    cargo clean --locked --quiet --workspace --target-dir "$lint_target"
    cargo clean --locked --quiet --workspace --target-dir "$target/lint-client"
    if [ "$(du -sm "$target" | cut -f1)" -gt "${QUORATE_CI_CACHE_MAX_MIB:-10240}" ]; then
        echo "emptying $target, which exceeds QUORATE_CI_CACHE_MAX_MIB"
        rm -rf "$target"
        mkdir "$target"
    fi
    echo "$PWD $commit" >"$target/built-from"
}

# Returns whether any of the given steps is selected.
is_selected() {
    local name
    for name; do [[ " ${selected[*]} " != *" $name "* ]] || return 0; done
    return 1
}

# record NAME EXIT_CODE START. Lanes are separate processes, so the results are in a file.
record() {
    local result=ok
    [ "$2" -eq 0 ] || result=FAILED
    printf '%6d s  %-7s %s\n' $((SECONDS - $3)) "$result" "$1" >>"$logs/steps"
}

# has_result ok|FAILED NAME
has_result() { grep -qE " s  ($1) +$2\$" "$logs/steps"; }

# Runs the selected ones of the given steps. Never call this in a condition, or before `&&` or `||`:
# bash would then ignore failed commands inside the steps.
run() {
    local step start
    for step; do
        is_selected "$step" || continue
        start=$SECONDS
        printf '\n== %s (at %s s)\n' "$step" "$start"
        set +e
        (set -e; "step_$step")
        record "$step" $? "$start"
        set -e
    done
}

# start_job NAME COMMAND...: runs a command in the background, in a session of its own. Bash would
# make it ignore SIGINT, which tests send.
start_job() {
    setsid env --default-signal=INT,QUIT bash -c 'time "$@"' "$@" >"$logs/$1" 2>&1 &
    background[$1]=$!
}

# start_lane [--idle] NAME STEP...: runs the selected ones of the steps as a job, one after another.
# An idle lane yields the CPU to all other processes. A kernel with autogroups first divides the CPU
# between sessions, so that lane also lowers the share of its own session.
start_lane() {
    local lower='[ ! -e /proc/self/autogroup ] || echo 19 >/proc/self/autogroup; exec "$@"'
    local step steps=() priority=()
    if [ "$1" = --idle ]; then priority=(sh -c "$lower" sh chrt --idle 0); shift; fi
    for step in "${@:2}"; do ! is_selected "$step" || steps+=("$step"); done
    [ "${#steps[@]}" -gt 0 ] || return 0
    if [ -n "${QUORATE_CI_SERIAL-}" ]; then
        run "${steps[@]}"
    else
        start_job "$1" "${priority[@]}" env QUORATE_CI_LANE="$SECONDS" \
            bash ".ci/${0##*/}" "${steps[@]}"
    fi
}

# Waits for those of the given jobs that were started, and prints their output.
await_jobs() {
    local name start code
    for name; do
        [ -n "${background[$name]-}" ] || continue
        start=$SECONDS code=0
        printf '\n== wait for %s (at %s s)\n' "$name" "$start"
        wait "${background[$name]}" || code=$?
        unset "background[$name]"
        cat "$logs/$name"
        record "wait for $name" "$code" "$start"
    done
}

# run_tests TIMEOUT COMMAND...: runs tests once, and fails if none ran. A failed test is never
# retried, because that could hide a real race. By the timeout, the output names any hung test.
# The output goes to a file, because a process that a test leaves behind would keep a pipe open.
run_tests() {
    : >"$logs/$step.tests"
    env --default-signal=INT,QUIT timeout "$@" >>"$logs/$step.tests" 2>&1 &
    tail --lines +1 --follow --pid $! "$logs/$step.tests"
    wait $!
    grep -aqE '^(test result: ok\.|tests:) [1-9]' "$logs/$step.tests" ||
        { echo "error: no test ran" >&2; return 1; }
}

# run_pytest TIMEOUT ARGUMENT...: runs pytest against the binary of `cargo test`.
run_pytest() {
    QUORATE_TESTS_BINARY=$target/debug/quorate PYTHONPATH='' PYTHONDONTWRITEBYTECODE=1 \
        timeout "$1" "$QUORATE_CI_TOOLS/linters/bin/pytest" -q -rsf -p no:cacheprovider "${@:2}"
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
            if (count) printf "cargo test: %d passed, %d failed\n", passed, failed
        }' "$logs/tests"
}

# Prints the start of each failed test's panic message, and pytest's line for each failure.
print_failures() {
    awk '
        /^---- .* stdout ----$|^ +FAIL \[/ { is_failure = 1 }
        /^test result: / { is_failure = 0 }
        /^ *(stack backtrace:|note: run with|$)/ { left = 0 }
        is_failure && /^ *thread .* panicked at / { left = 5 }
        left > 0 { print; left-- }' "$logs/tests"
    grep -ahE '^(FAILED|ERROR) [^ ]+\.py' "$logs/tests"
}

# People read the end of the log first, and some CI systems keep only the end. A tier can add to the
# summary with a function `report`.
finish() {
    local code=$? name
    set +e
    for name in "${!background[@]}"; do
        # `timeout` starts a process group of its own, so the whole session must be ended.
        pkill --session "${background[$name]}"
        printf '\n== %s did not finish\n' "$name"
        tail -n 50 "$logs/$name"
    done
    ! has_result FAILED '.*' || code=1
    for name in "${selected[@]}"; do
        ! has_result 'ok|FAILED' "$name" || continue
        printf '%8s  %-7s %s\n' '' 'NOT RUN' "$name" >>"$logs/steps"
        code=1
    done
    printf '\n== summary\n'
    cat "$logs"/*.tests >"$logs/tests" 2>/dev/null
    sed -n '/^---- .* stdout ----$/,/^failures:$/p' "$logs/tests" | cut -c1-2000 | head -n 100
    grep -aE '^test .* FAILED$|^failed: ' "$logs/tests"
    print_test_times
    (cd "$logs" && grep -asH '^tests: ' -- *.tests | sed 's/\.tests:tests//')
    record total "$code" 0
    printf '\nsteps:\n'
    cat "$logs/steps"
    print_failures | cut -c1-900 | head -n 20 | sed '1i\\nfailures:'
    ! declare -F report >/dev/null || report
    exit "$code"
}
