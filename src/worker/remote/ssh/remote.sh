# shellcheck shell=sh
# The program that runs on the remote host. Its shell leads a process group of its own.
#
# Arguments: the operation, the job name, the name of the host that has the job, three times in
# seconds, and the task's script. The times are the grace period of a stop, the longest silence of
# the worker, and the longest silence after a connection has closed. Each heartbeat is a line that
# updates the last. The worker defines `set_env`.
#
# Files in the job's directory:
#   owner    the process group that may run the script, or "nobody"; linked, so only one can win
#   stopped  a stop has begun, so the script's exit code is not its result
#   status   the script's exit code
#   over     no process of the job is left
#   output   $QUORATE_OUTPUT
#   printed  the `::output` lines, for an attempt that did not see them
#   follower the latest connection; a job of release 0.2.0 has none, and cannot be adopted
#   beat     the latest heartbeat and its connection, until the watchdog has read it
#   closed.N connection N has closed
#   *.relay  the process that sends a stream over the first connection
#   *.spool  the rest of that stream, of which *.sent bytes went to later connections
operation=$1 job=$2 host=$3 grace=$4 patience=$5 linger=$6 script=$7
jobs=${XDG_STATE_HOME:-$HOME/.local/state}/quorate/ssh
dir=$jobs/$job
# Each account has its own jobs, so another account knows nothing about this one.
here=$(uname -n):$(id -u)

# The marker separates the reply from any text that the login shell prints.
reply() {
    printf '\nquorate-reply %s\n' "$*"
}

# Sends the worker a message among the script's output.
report() {
    printf '\036%s %s\036\n' "$job" "$1"
}

# Prints the id, state, parent, group and (on Linux) session of every process.
processes() {
    if [ -r /proc/self/stat ]; then
        cat /proc/[0-9]*/stat 2>/dev/null | LC_ALL=C sed 's/ (.*) / /'
    else
        ps -A -o pid= -o stat= -o ppid= -o pgid=
    fi
}

boot() {
    cat /proc/sys/kernel/random/boot_id 2>/dev/null || echo unknown
}

# Prints when a process started, which tells it from a later one with the same id.
start_time() {
    if [ -r /proc/self/stat ]; then
        sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 20
    else
        TZ=UTC LC_ALL=C ps -o lstart= -p "$1" | tr -d ' '
    fi
}

# Prints the arguments for `kill` that reach the live processes in group or session $1. Spares
# process $2 and its descendants. Fails if the list of processes is unusable.
targets() {
    processes | awk -v group="$1" -v spared="$2" -v self=$$ '
        { parent[$1] = $3 }
        $2 !~ /^[ZX]/ && ($4 == group || $5 == group) { member[$1] = $4 }
        END {
            if (!(self in parent)) exit 1
            for (id in member) {
                above = id
                for (depth = 0; depth < 999 && above != spared && (above in parent); depth++)
                    above = parent[above]
                if (above == spared) continue
                if (spared == "none" && member[id] == group) whole = 1
                else print id
            }
            if (whole) print "-" group
        }'
}

# Ends the processes that `targets` finds. Succeeds once none is left.
end_processes() {
    waited=0
    while [ "$waited" -le $((grace + 10)) ]; do
        found=$(targets "$1" "$2") || return 1
        [ -n "$found" ] || return 0
        # shellcheck disable=SC2086 # a list of numbers
        if [ "$waited" -ge "$grace" ]; then
            kill -KILL $found
        elif [ "$waited" = 0 ]; then
            kill -TERM $found
        fi 2>/dev/null
        sleep 1
        waited=$((waited + 1))
    done
    return 1
}

# Gives the processes that outlive the script five seconds, and reports those that remain.
await_other_processes() {
    for waited in 0 1 2 3 4 5; do
        found=$(targets $$ $$) && [ -n "$found" ] && [ ! -e "$dir/stopped" ] || return 0
        [ "$waited" = 5 ] || sleep 1
    done
    count=0 names='' has_job=''
    for process in $found; do
        count=$((count + 1))
        [ "$count" -le 100 ] || continue
        read -r name <"/proc/$process/comm" || name=$(ps -o comm= -p "$process") || continue
        names=$names/${name##*/}
        [ "${name##*/}" = sleep ] || has_job=yes
    done
    report "killed $count$names"
    # A daemon is in another session, and so is not among them.
    [ -z "$has_job" ] || report unfinished
}

claim() {
    echo "$*" >"$dir/claim.$$" && ln "$dir/claim.$$" "$dir/owner" 2>/dev/null
}

stop_own_group() {
    true >"$dir/stopped"
    end_processes $$ none
    kill -KILL 0
}

read_heartbeats() {
    while read -r linger; do
        echo "$linger $$" >"$dir/beat"
    done
    true >"$dir/closed.$$"
    divert_output
}

await_silence() {
    silent=0 connection=$$
    while [ "$silent" -lt "$patience" ]; do
        [ "$silent" -lt "$linger" ] || [ ! -e "$dir/closed.$connection" ] || break
        sleep 1
        silent=$((silent + 1))
        if read -r seconds sender <"$dir/beat" && true >"$dir/beat"; then
            silent=0 linger=$seconds connection=$sender
        fi
    done
    stop_own_group
}

# Sends stream $1 from stdin over the connection. Once that fails, it spools 64 MiB and discards the
# rest, so that the script neither blocks nor gets SIGPIPE.
relay() {
    exec 5<&0
    cat <&5 &
    echo $! >"$dir/$1.relay"
    wait $! || true >"$dir/$1.spool"
    rm -f "$dir/$1.relay"
    [ ! -e "$dir/$1.spool" ] || (trap '' XFSZ; ulimit -f 131072; exec cat >>"$dir/$1.spool")
    cat >/dev/null
}

# Makes the relays give up the first connection, which may be dead without having closed.
divert_output() {
    for stream in out err; do
        read -r process <"$dir/$stream.relay" && kill -KILL "$process"
    done 2>/dev/null
}

send_spooled() {
    [ -s "$dir/$1.spool" ] || return 0
    read -r sent <"$dir/$1.sent" || sent=0
    size=$(($(wc -c <"$dir/$1.spool")))
    [ "$size" -gt "$sent" ] || return 0
    tail -c +$((sent + 1)) "$dir/$1.spool" | head -c $((size - sent)) && echo "$size" >"$dir/$1.sent"
}

# Succeeds if the script has started, has not ended and is not being stopped.
is_adoptable() {
    [ -e "$dir/follower" ] && [ ! -e "$dir/stopped" ] && [ ! -e "$dir/status" ] &&
        read -r group booted started <"$dir/owner" &&
        [ "$booted" = "$(boot)" ] && [ "$started" = "$(start_time "$group")" ]
}

# Follows a script that another connection has started.
adopt() {
    if is_adoptable; then
        echo $$ >"$dir/follower"
        echo "$linger $$" >"$dir/beat"
        divert_output
        read_heartbeats <&3 >/dev/null 4>&- &
        while is_adoptable; do
            [ ! -e "$dir/closed.$$" ] && [ "$(cat "$dir/follower")" = $$ ] || exit 1
            send_spooled out
            send_spooled err >&4
            sleep 1
        done
        kill -KILL $!
    fi
    send_spooled out
    send_spooled err >&4
    exit 1
}

# Replaces the current subshell with the task's script.
run_script() {
    trap - TERM HUP PIPE
    [ ! -e "$dir/stopped" ] || exit 1
    if shell=$(command -v bash); then
        set -- "$shell" -euo pipefail "$dir/script"
    else
        set -- "$(command -v sh)" -eu "$dir/script"
    fi
    export QUORATE_OUTPUT="$dir/output"
    set_env
    exec "$@"
}

# Creates the job without starting it, and removes old jobs that no worker has removed.
create() {
    for tool in awk cat cut find head id ln mkfifo sed sleep tail tee uname wc; do
        command -v "$tool" >/dev/null || { echo "the host has no $tool" >&2; exit 1; }
    done
    targets $$ $$ >/dev/null || { echo "cannot list the host's processes" >&2; exit 1; }
    (umask 077 && mkdir -p "$dir") || exit 1
    find "$jobs" -name over -mtime +7 2>/dev/null | while IFS= read -r old; do
        rm -rf "${old%/over}"
    done
    reply created "$here"
}

# Runs the script, or adopts it if another connection has claimed the job. Exits with 0 if it ended
# by itself and all its output was sent.
run() {
    trap '' TERM HUP PIPE
    exec 3<&0 4>&2
    report start
    claim $$ "$(boot)" "$(start_time $$)" || adopt 2>/dev/null
    echo $$ >"$dir/follower" || exit 1
    printf '%s\n' "$script" >"$dir/script" || exit 1
    mkfifo "$dir/out" "$dir/err" "$dir/copy" || exit 1
    exec 2>/dev/null
    read_heartbeats <&3 >/dev/null 4>&- &
    helpers=$!
    await_silence >/dev/null 4>&- &
    helpers="$helpers $!"
    tee "$dir/copy" <"$dir/out" | relay out &
    relays=$!
    relay err <"$dir/err" >&4 &
    relays="$relays $!"
    LC_ALL=C sed -n '/::output /p' <"$dir/copy" >"$dir/printed" &
    relays="$relays $!"
    {
        (run_script) </dev/null >"$dir/out" 2>&6 3<&- 4>&- 6>&-
        code=$?
        await_other_processes >&6
    } 6>"$dir/err"
    [ ! -e "$dir/stopped" ] || code=
    if end_processes $$ $$; then
        is_over=yes
        # shellcheck disable=SC2086 # a list of numbers
        wait $relays
    else
        is_over=
    fi
    [ -n "$code" ] || kill -KILL 0
    echo "$code" >"$dir/status.new" && mv "$dir/status.new" "$dir/status"
    [ -n "$is_over" ] || kill -KILL 0
    # shellcheck disable=SC2086 # a list of numbers
    kill -KILL $helpers
    true >"$dir/over"
    [ ! -e "$dir/out.spool" ] || exit 1
}

# Ends every process of a job that was started, and replies with its result.
settle() {
    [ -d "$dir" ] || { reply missing; return; }
    [ -e "$dir/owner" ] || { reply new; return; }
    read -r group booted started <"$dir/owner" || exit 1
    if [ "$group" != nobody ] && [ ! -e "$dir/over" ] && [ "$booted" = "$(boot)" ]; then
        true >"$dir/stopped"
        leader=$(start_time "$group")
        # An id is not reused while its group exists.
        if [ -z "$leader" ] || [ "$leader" = "$started" ]; then
            end_processes "$group" none || { reply alive "$group"; return; }
        fi
    fi
    true >"$dir/over"
    [ -s "$dir/status" ] || { reply stopped; return; }
    size=$(wc -c <"$dir/printed") || exit 1
    reply exited "$(cat "$dir/status")" "$size"
    head -c 2097152 "$dir/printed" || exit 1
    [ ! -e "$dir/output" ] || head -c 2097152 "$dir/output"
}

if [ "$operation" != create ] && [ "$host" != "$here" ]; then
    [ "$operation" = run ] || reply elsewhere "$here"
    exit 1
fi
case $operation in
create) create ;;
run) run ;;
settle) if is_adoptable; then reply running; else settle; fi ;;
cancel)
    [ ! -d "$dir" ] || claim nobody || [ -e "$dir/owner" ] || exit 1
    settle
    ;;
remove) rm -rf "$dir" ;;
esac
