# shellcheck shell=bash
# Runs the `steps` of a tier that its arguments name, or else those that have not passed yet.
# shellcheck disable=SC2154

# The manual is not part of the product here, because the results of these steps go into it.
product=(.cargo Cargo.lock Cargo.toml api build.rs deploy examples raft src)
product+=(':!*/tests/*' ':!*.md' ':!deploy/debian/check')

# Prints the last commit that changed the product, or nothing if its files differ from that commit.
product_commit() {
    [ -n "$(git status --porcelain -- "${product[@]}")" ] || git log -1 --format=%H -- "${product[@]}"
}

passed=.ci/passed
commit=$(product_commit)
last_passed() { sed -n "s/^$1 //p" "$passed"; }
has_passed() { [ -n "$(last_passed "$1")" ]; }

report() {
    local name last open=()
    printf '\nlast passed on:\n'
    for name in "${steps[@]}"; do
        last=$(last_passed "$name")
        printf '  %-10.10s %s\n' "${last:--}" "$name"
        has_passed "$name" || open+=("$name")
    done
    if [ -z "$commit" ]; then
        echo "nothing was recorded, because the product has uncommitted changes"
    elif [ "${#open[@]}" -eq 0 ]; then
        echo "all steps have passed; the product is at $commit"
    else
        echo "not yet passed: ${open[*]}"
    fi
}

if [ $# -eq 0 ]; then
    for name in "${steps[@]}"; do has_passed "$name" || set -- "$@" "$name"; done
    [ $# -gt 0 ] || { report; exit 0; }
fi
begin "${steps[*]}" "$@"
start_job install .ci/install linters tests airflow full cross
await_jobs install
for name in "${steps[@]}"; do
    is_selected "$name" || continue
    run "$name"
    # An edit or a commit during the step leaves it unclear what was tested.
    if [ -z "$commit" ] || [ "$(product_commit)" != "$commit" ]; then continue; fi
    sed -i "/^$name /d" "$passed"
    if has_result ok "$name"; then echo "$name $commit" >>"$passed"; fi
done
