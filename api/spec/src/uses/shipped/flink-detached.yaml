kind: template
description: Submit one Flink job to a session cluster, and follow only that job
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
  job_id: The id of the Flink job.
hooks:
  common: |
    PATH=${FLINK_HOME:+$FLINK_HOME/bin:}$PATH
    url=${INPUT_URL%/}
    # Flink accepts a job id from the client, so the id follows from the job's name.
    id=$(printf %s "$QUORATE_JOB_NAME" | sha256sum | cut -c 1-32)
    link="$url/#/job/$id"
    # Prints the job's state, or UNKNOWN if Flink says that it has no such job.
    state() {
      local reply pattern='"state": *"([A-Z_]+)"'
      reply=$(curl -sS --max-time 30 -w '\n%{http_code}' "$url/jobs/$id") || return
      if [[ $reply == *$'\n'200 && $reply =~ $pattern ]]; then
        echo "${BASH_REMATCH[1]}"
      elif [[ $reply == *NotFoundException*"$id"*$'\n'404 ]]; then
        echo UNKNOWN
      else
        echo "unexpected reply from $url, with status ${reply##*$'\n'}" >&2
        return 1
      fi
    }
    cancel() { curl -fsS --max-time 30 -o /dev/null -X PATCH "$url/jobs/$id?mode=cancel"; }
  find: |
    state=$(state)
    if [[ $state == UNKNOWN ]]; then echo "::job absent"; else echo "::job found $id $link"; fi
  submit: |
    # In an ASCII locale, Java replaces all other characters of an argument.
    [[ $(locale charmap 2> /dev/null) != ANSI* ]] || export LANG=C.UTF-8
    address=${url#*://}
    words=(run --detached --target remote)
    for entry in "${input_conf[@]}"; do words+=("-D$entry"); done
    words+=("-Drest.address=${address%:*}" "-Drest.port=${address##*:}")
    words+=("-D\$internal.pipeline.job-id=$id")
    [[ -z $INPUT_CLASS ]] || words+=(--class "$INPUT_CLASS")
    [[ -z $INPUT_PARALLELISM ]] || words+=(--parallelism "$INPUT_PARALLELISM")
    words+=("${input_options[@]}")
    if [[ -n $INPUT_JAR ]]; then words+=("$INPUT_JAR"); else words+=(--python "$INPUT_PYTHON"); fi
    # The client and then its Python driver would take an argument such as -p as their own option.
    [[ -n $INPUT_JAR || $INPUT_ARGS == '[]' ]] || words+=(-- --)
    log=$(mktemp "$PWD/.flink.XXXXXX")
    trap 'rm -f "$log"' EXIT
    code=0
    flink "${words[@]}" "${input_args[@]}" 2>&1 | tee "$log" >&2 || code=$?
    state=$(state)
    if [[ $state != UNKNOWN ]] && ((code == 0)); then
      echo "::job submitted $id $link"
    elif [[ $state != UNKNOWN ]]; then
      # The program failed after its first job had started. That job alone is no success.
      until [[ $state =~ ^(FINISHED|FAILED|CANCELED)$ ]]; do
        cancel || true
        sleep 1
        state=$(state) || true
      done
      echo "::job refused the program failed after it had submitted job $id, which is now over"
    elif ((code > 128)) || grep -qE 'Failed to (execute|submit)|Job has been submitted' "$log"; then
      # The request may still be on its way.
      exit 1
    else
      echo "::job refused flink run submitted no job and exited with code $code"
    fi
  follow: |
    state=$(state)
    case $state in
      FINISHED) echo "::output job_id=$id"; echo "::job succeeded" ;;
      FAILED) echo "::job failed the Flink job failed; see $link" ;;
      CANCELED) echo "::job failed the Flink job was cancelled" ;;
      UNKNOWN) echo "::job gone the Flink cluster no longer knows job $id" ;;
      *) echo "::job running $state" ;;
    esac
  cancel: cancel
