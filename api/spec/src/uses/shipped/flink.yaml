kind: template
description: Run a Flink program on a session cluster
inputs:
  url:
    type: string
    description: The cluster's REST address, such as http://flink.example.com:8081.
    pattern: "https?://[^/ ]+:[0-9]+/?"
  jar: {type: string, required: false, description: The path of the jar.}
  python: {type: string, required: false, description: The path of a PyFlink program.}
  class: {type: string, required: false, description: The main class. By default the jar's own.}
  parallelism: {type: int, required: false, description: The default parallelism., min: 1}
  conf: {type: map, required: false, description: Flink settings (-D).}
  options: {type: list, required: false, description: More options for flink run.}
  args: {type: list, required: false, description: The program's arguments.}
one_of: [jar, python]
outputs:
  job_id: The id of the last Flink job.
hooks:
  common: |
    PATH=${FLINK_HOME:+$FLINK_HOME/bin:}$PATH
    url=${INPUT_URL%/} id=$QUORATE_JOB_ID
  client: |
    # In an ASCII locale, Java replaces all other characters of an argument.
    [[ $(locale charmap 2> /dev/null) != ANSI* ]] || export LANG=C.UTF-8
    address=${url#*://}
    # The client must outlast a restart of the JobManager, because its failure cancels the job.
    words=(run --target remote -Drest.retry.max-attempts=100000)
    for entry in "${input_conf[@]}"; do words+=("-D$entry"); done
    words+=("-Drest.address=${address%:*}" "-Drest.port=${address##*:}")
    [[ -z $INPUT_CLASS ]] || words+=(--class "$INPUT_CLASS")
    [[ -z $INPUT_PARALLELISM ]] || words+=(--parallelism "$INPUT_PARALLELISM")
    words+=("${input_options[@]}")
    if [[ -n $INPUT_JAR ]]; then words+=("$INPUT_JAR"); else words+=(--python "$INPUT_PYTHON"); fi
    # The client and then its Python driver would take an argument such as -p as their own option.
    [[ -n $INPUT_JAR || $INPUT_ARGS == '[]' ]] || words+=(-- --)
    # The client logs a job before it sends it, and prints it only when the job has begun.
    export FLINK_LOG_DIR=$(mktemp -d "$PWD/.flink.XXXXXX") FLINK_IDENT_STRING=task
    log=$FLINK_LOG_DIR/flink-task-client-$HOSTNAME.log
    touch "$log"
    pattern="(Submitting job '.*' \(|^Job has been submitted with JobID )([0-9a-f]{32})"
    record() { sed -unE "s,.*$pattern.*,\2 $url/#/job/\2,p" "$@" >> "$QUORATE_JOBS"; }
    trap '' TERM
    tail -n +1 -F -s 0.1 "$log" 2> /dev/null > >(record) &
    disown
    trap 'kill -KILL $!; record "$log"; rm -rf "$FLINK_LOG_DIR"' EXIT
    (trap - TERM; exec flink "${words[@]}" "${input_args[@]}") | tee -a "$log"
  follow: |
    reply=$(curl -sS --max-time 30 -w '\n%{http_code}' "$url/jobs/${id:-overview}")
    pattern='"state": *"([A-Z_]+)"'
    if [[ -z $id && $reply == *$'\n'200 ]]; then
      state=READY
    elif [[ $reply == *$'\n'200 && $reply =~ $pattern ]]; then
      state=${BASH_REMATCH[1]}
    elif [[ $reply == *NotFoundException*"$id"*$'\n'404 ]]; then
      state=UNKNOWN
    else
      echo "unexpected reply from $url, with status ${reply##*$'\n'}" >&2
      exit 1
    fi
    case $state in
      FINISHED) echo "::output job_id=$id"; echo "::job succeeded" ;;
      FAILED)
        trace=$(curl -sS --max-time 30 "$url/jobs/$id/exceptions") || true
        pattern='"stacktrace": *"(([^"\\]|\\.)*)"'
        [[ $trace =~ $pattern ]] && trace=$(printf %b "${BASH_REMATCH[1]}") || trace=
        # The last cause is the program's own exception.
        cause=$(grep -v '^[[:space:]]' <<< "$trace" | tail -n 1) || true
        echo "::job failed the Flink job failed${cause:+: ${cause#Caused by: }}; see $url/#/job/$id"
        ;;
      CANCELED) echo "::job cancelled the Flink job was cancelled" ;;
      UNKNOWN) echo "::job gone the Flink cluster no longer knows job $id" ;;
      *) echo "::job running $state" ;;
    esac
  cancel: curl -fsS --max-time 30 -o /dev/null -X PATCH "$url/jobs/$id?mode=cancel"
