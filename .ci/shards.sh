# shellcheck shell=bash
# The suites that take turns in `.ci/run`, because all of them do not fit in one run.

# A suite of `scripts/test`, its minutes on two 2.0 GHz cores, and the paths of its area.
SHARDS='
cli           7  tests/cli src/cli src/commands src/daemon api/client examples README.md docs
console      15  tests/console api/ui api/src/console api/src/language
engines      18  tests/engines src/worker api/spec/src/uses api/import
kinds         9  tests/kinds src/sql src/worker/task src/worker/remote/sql.rs src/runtime/http api/import
object_store  2  tests/object_store src/runtime/bucket src/server/object_store src/server/backups
python        8  api/python src/worker/task/python src/worker/attempt docs
airflow      10  api/python src/cli/commands/airflow src/commands/airflow.rs
'
# These belong to every area.
shared_area=(Cargo.lock .ci/install .config/nextest.toml tests/support)

# A run is cut at 90 minutes, and a shard can take longer than listed.
RUNNER_SECONDS=$((80 * 60))

shards=()
declare -A shard_minutes=() shard_area=()
while read -r shard minutes area; do
    [ -n "$shard" ] || continue
    shards+=("$shard") shard_minutes[$shard]=$minutes shard_area[$shard]=$area
done <<<"$SHARDS"

# Has a file for each shard, with the commit on which it last passed.
shard_records=${QUORATE_CI_CACHE:-target}/shards

run_shard() {
    local commit
    commit=$(clean_commit)
    mkdir -p "$shard_records"
    # No commit has this name, so a failed shard counts as changed.
    echo failed >"$shard_records/$1"
    run_tests 45m scripts/test "$1"
    if [ -n "$commit" ]; then echo "$commit" >"$shard_records/$1"; else rm "$shard_records/$1"; fi
}

# Whether a shard's area differs from QUORATE_CI_BASE, or else from its last pass or the last commit.
has_changed() {
    local area base=${QUORATE_CI_BASE:-$(cat "$shard_records/$1" 2>/dev/null || echo HEAD~)}
    read -ra area <<<"${shard_area[$1]}"
    ! git diff --quiet "$base" -- "${area[@]}" "${shared_area[@]}" 2>/dev/null
}

# Lists the changed shards first. Within both groups, the shard that has waited longest leads. A
# machine without records rotates them with each commit.
shards_in_turn() {
    local at shard rank last count=${#shards[@]} commits
    commits=$(git rev-list --count HEAD)
    for at in "${!shards[@]}"; do
        shard=${shards[(at + commits) % count]} rank=1 last=0
        ! has_changed "$shard" || rank=0
        ! grep -qsvx failed "$shard_records/$shard" || last=$(stat -c %.9Y "$shard_records/$shard")
        echo "$rank $last $shard"
    done | LC_ALL=C sort -s -k1,1n -k2,2n | cut -d ' ' -f 3
}

# Runs each shard in turn that fits in the time. The first may use all the time that a runner has.
take_turns() {
    local shard limit=$((${QUORATE_CI_MINUTES:-60} * 60)) room
    room=$((limit > RUNNER_SECONDS ? limit : RUNNER_SECONDS))
    for shard in $(shards_in_turn); do
        if [ $((SECONDS + shard_minutes[$shard] * 60)) -le "$room" ]; then
            room=$limit
            selected+=("$shard")
            run "$shard"
        elif has_changed "$shard"; then
            postponed+=("$shard (changed)")
        else
            postponed+=("$shard")
        fi
    done
}

postponed=()
report() {
    [ "${#postponed[@]}" -eq 0 ] || printf '\nnot run, for lack of time: %s\n' "${postponed[*]}"
}
