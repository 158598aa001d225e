# shellcheck shell=sh
# The first process of a container that runs a script. It does there what the keeper does for a
# `run` task. It needs only the shell's own commands, and uses others if the image has them.
#
# Arguments: the job name; `strict` or `plain` for the shell; `send` if the outputs must travel in
# the log, or else `mounted`; and the arguments that give the script to its shell.
#
# A variable that is set before the script starts has a prefix, because the task may export the
# same name.
_q_job=$1 _q_shell=$2 _q_outputs=$3 _q_stop='' _q_signal='' _q_script='' _q_interrupts=yes
shift 3

report() {
    printf '\036%s %s\036\n' "$_q_job" "$1"
}

# The task may have replaced PATH.
find_program() {
    command -v "$1" || command -p -v "$1"
}

# Lists the script's live processes in `ids`, `names` and `count`. If the container shares its PID
# namespace, only the script's session and this process group belong to it. Sets `jobs` unless all
# are daemons or `sleep`.
scan() {
    ids='' names='' count=0 jobs=''
    read -r line </proc/self/stat
    # shellcheck disable=SC2086 # the state and a list of numbers
    set -- ${line##*) }
    own_session=${4-}
    for file in /proc/[0-9]*/stat; do
        read -r line <"$file" || continue
        # shellcheck disable=SC2086 # the state and a list of numbers
        set -- "${line%% *}" ${line##*) }
        # A process without a parent has entered from outside, as with `docker exec`.
        if [ "$1" = $$ ] || [ "$2" = Z ] || [ "$3" = 0 ]; then continue; fi
        [ $$ = 1 ] || [ "$4" = $$ ] || [ "$5" = "$_q_script" ] || continue
        # A daemon has left the script's session, which without `setsid` is that of this shell.
        line=${line#*\(}
        if [ "$5" = "$_q_script" ] || [ "$5" = "$own_session" ]; then
            [ "${line%\) *}" = sleep ] || jobs=yes
        fi
        ids="$ids $1" count=$((count + 1))
        [ "$count" -gt 100 ] || names="$names/${line%\) *}"
    done
    [ "$count" != 0 ]
}

signal_all() {
    # shellcheck disable=SC2086 # a list of numbers
    if [ $$ = 1 ]; then kill "-$1" -1; else scan && kill "-$1" $ids; fi
}

# Passes on the first stop signal. An image's own signal is meant for its server, and not for a
# script. The engine kills the processes that ignore it.
# shellcheck disable=SC2317,SC2329 # traps call it
stop() {
    [ -z "$_q_stop" ] || return 0
    _q_stop=$2 _q_signal=$1
    [ "$_q_shell $_q_interrupts" = 'plain yes' ] || _q_signal=TERM
    [ -z "$_q_script" ] || signal_all "$_q_signal"
}

read_clock() {
    read -r now _ </proc/uptime || now=$((${tenths:-0} + 1))
    case $now in
    *.*) fraction=${now#*.} tenths=$((${now%.*} * 10 + ${fraction%?})) ;;
    *) tenths=$now ;;
    esac
}

await_other_processes() {
    read_clock
    deadline=$((tenths + 50))
    # One scan can miss the child of a process that forks and exits.
    while scan || scan; do
        read_clock
        if [ -z "$_q_stop" ] && [ "$tenths" -gt "$deadline" ]; then
            killed="killed $count$names" had_jobs=$jobs
            signal_all KILL
            report "$killed"
            [ -z "$had_jobs" ] || report unfinished
            return
        fi
        sleep 0.1 || sleep 1
    done
}

send_outputs() {
    [ -s "$QUORATE_OUTPUT" ] || return 0
    report begin
    [ -r "$QUORATE_OUTPUT" ] || return 0
    size=0 text=''
    # The worker rejects a file of half this size.
    while [ "$size" -lt 262144 ] && { IFS= read -r text || [ -n "$text" ]; }; do
        report "line $text"
        size=$((size + ${#text} + 1))
    done <"$QUORATE_OUTPUT"
    report end
}

if [ "$_q_outputs" = send ]; then
    # This folder is writable for any user, even if the root file system is read-only.
    export QUORATE_OUTPUT="/dev/shm/$_q_job"
fi
if [ "$_q_shell" = plain ]; then
    set -- /bin/sh -eu "$@"
elif _q_bash=$(find_program bash); then
    set -- "$_q_bash" -euo pipefail "$@"
elif /bin/sh -o pipefail -c : 2>/dev/null; then
    set -- /bin/sh -euo pipefail "$@"
else
    set -- /bin/sh -eu "$@"
fi
# In its own session, a script that signals its group does not hit this shell.
if _q_setsid=$(find_program setsid); then
    set -- "$_q_setsid" "$@"
fi

exec 4>&1 5>&2 2>/dev/null
trap 'stop TERM 143' TERM
trap 'stop INT 130' INT
trap 'stop QUIT 131' QUIT
for _q_name in HUP USR1 USR2 WINCH; do
    # shellcheck disable=SC2064 # the name is meant to be expanded now
    trap "kill -$_q_name \$_q_script" "$_q_name"
done

# Traps run only while the script is in the background, but `&` makes a command ignore SIGINT and
# SIGQUIT. GNU env undoes that, and process substitution, which BusyBox has, avoids it.
# shellcheck disable=SC2016 # for eval
if env --default-signal=INT,QUIT /bin/sh -c :; then
    env --default-signal=INT,QUIT "$@" 2>&5 4>&- 5>&- &
    _q_script=$!
elif (eval ': < <(:)'); then
    eval 'exec 3< <(
        (read -r _q_id _ </proc/self/stat; echo "$_q_id"; exec "$@" >&4 2>&5 4>&- 5>&-)
        echo $?
    )'
    read -r _q_script <&3
    { read -r code; exit "${code:-137}"; } <&3 &
else
    "$@" 2>&5 4>&- 5>&- &
    _q_script=$! _q_interrupts=no
fi
child=$! PATH=$PATH:/usr/bin:/bin
[ -z "$_q_stop" ] || signal_all KILL

# A trap ends `wait` early.
while wait "$child"; code=$?; [ "$code" -gt 128 ] && kill -0 "$child"; do :; done
[ "$_q_outputs" = send ] || exec >&5
await_other_processes
if [ "$_q_outputs" = send ]; then
    [ "$code" != 0 ] || send_outputs
    rm -f "$QUORATE_OUTPUT"
fi
# A script that was asked to stop has not done its work, even if it exits with 0.
[ -z "$_q_stop" ] || report stopped
exit "${_q_stop:-$code}"
