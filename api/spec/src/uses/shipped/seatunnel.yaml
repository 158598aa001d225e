kind: template
description: Run a SeaTunnel job
inputs:
  config: {type: string, required: false, description: The job configuration as HOCON or JSON text.}
  file: {type: string, required: false, description: A file with the job configuration.}
  script:
    type: string
    default: seatunnel.sh
    description: The launcher in SeaTunnel's bin folder, which selects the engine.
    pattern: '[\w.-]*seatunnel[\w.-]*\.sh'
  master: {type: string, required: false, description: "local or cluster, or a Spark master."}
  deploy_mode: {type: string, required: false, description: The deploy mode for Spark or Flink.}
  variables: {type: map, required: false, description: Values for the placeholders in the job.}
  detached: {type: bool, default: false, description: "Allow run-application, which only submits."}
  interpret: {type: bool, default: false, description: Let the launcher split and expand `args`.}
  args: {type: list, required: false, description: More arguments for the launcher.}
one_of: [config, file]
run: |
  # In an ASCII locale, Java replaces all other characters of an argument.
  [[ $(locale charmap 2> /dev/null) != ANSI* ]] || export LANG=C.UTF-8
  PATH=${SEATUNNEL_HOME:+$SEATUNNEL_HOME/bin:}$PATH
  if [[ $INPUT_DEPLOY_MODE == run-application && $INPUT_DETACHED == false ]]; then
    echo "with run-application, the task would succeed before its job has run; use the deploy" \
      "mode run, or set detached" >&2
    exit 2
  fi
  log=$(mktemp "${TMPDIR:-/tmp}/seatunnel.XXXXXX")
  trap 'rm -f "$log"' EXIT
  file=$INPUT_FILE
  if [[ -n $INPUT_CONFIG ]]; then
    scratch=$(mktemp -d "$PWD/.seatunnel.XXXXXX")
    trap 'rm -rf "$log" "$scratch"' EXIT
    # The file name selects the format, and HOCON includes JSON.
    file=$scratch/job.conf
    printf '%s\n' "$INPUT_CONFIG" > "$file"
  fi
  words=(--config "$file")
  [[ -z $INPUT_MASTER ]] || words+=(--master "$INPUT_MASTER")
  [[ -z $INPUT_DEPLOY_MODE ]] || words+=(--deploy-mode "$INPUT_DEPLOY_MODE")
  refuse() {
    echo "SeaTunnel would misread the value of $1, which $2;" \
      "${3:-write the value into the job instead}" >&2
    exit 2
  }
  list='^\[[^][]+\]$'
  for entry in "${input_variables[@]}"; do
    name=${entry%%=*} value=${entry#*=}
    # A comma starts the next variable, except in a list such as [a,b].
    [[ $entry != *,* || $value =~ $list ]] || refuse "$name" "has a comma"
    [[ $value != '[]' ]] || refuse "$name" "is an empty list"
    # An empty value leaves its placeholder in the job.
    if [[ -z $value ]] && grep -qsF -- "\${$name}" "$file"; then refuse "$name" "is empty"; fi
    words+=(--variable "$entry")
  done
  # The launchers split their arguments again, and those for Spark and Flink run them as shell code.
  unsafe='[[:space:]$`"'\''\\;&|<>(){}*?]|[=:]~|^$'
  for word in "${words[@]}"; do
    [[ ! $word =~ $unsafe ]] || refuse "${word%%=*}" "has a space or a shell character"
  done
  for word in "${input_args[@]}"; do
    [[ $INPUT_INTERPRET == true || ! $word =~ $unsafe ]] ||
      refuse args "has an empty item, a space or a shell character" "to allow that, set interpret"
  done
  "$INPUT_SCRIPT" "${words[@]}" "${input_args[@]}" | tee "$log"
  # The client exits with 0 if the job was cancelled, stopped at a savepoint, or forgotten.
  state=$(awk '/Job .*[(][0-9]+[)] end with state [A-Z_]+$/ { last = $NF } END { print last }' "$log")
  [[ -n $state || $INPUT_SCRIPT != seatunnel.sh ]] ||
    echo "warning: SeaTunnel printed no final state, so a cancelled job would go unnoticed;" \
      "let its client log at the level INFO" >&2
  if [[ -n $state && $state != FINISHED ]]; then
    echo "the SeaTunnel job ended as $state" >&2
    exit 1
  fi
