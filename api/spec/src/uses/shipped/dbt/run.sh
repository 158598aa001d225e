# shellcheck shell=bash
# The worker sets the inputs, and the function `results_py` prints results.py.
# shellcheck disable=SC2154
jinja='[{][{%#]'
for entry in "${input_vars[@]}"; do
  if [[ $INPUT_INTERPRET == false && $entry =~ $jinja ]]; then
    echo "dbt would misread the value of ${entry%%=*} as Jinja; if it is Jinja, set interpret" >&2
    exit 2
  fi
done
[[ $INPUT_SELECT != '[]' ]] || echo "warning: select is empty, so it does not limit the nodes" >&2
if [[ $INPUT_SELECT != '[]' && ! ${input_select[*]} =~ [^[:space:]] && $INPUT_ALLOW_EMPTY == false ]]; then
  echo "the selector is blank, so it matches no node; correct it, or set allow_empty" >&2
  exit 1
fi
flag='"([^"]+)": ?"[Ff]alse"'
[[ ! $INPUT_VARS =~ $flag ]] ||
  echo "warning: the variable ${BASH_REMATCH[1]} is text, which dbt takes as true; add | bool" >&2
[[ $INPUT_SELECT != '["*"]' ]] || INPUT_SELECT='[]' input_select=()
target=${DBT_ENGINE_TARGET_PATH:-${DBT_TARGET_PATH-}} option='' selectors=("${input_select[@]}") listing=()
for word in "${input_args[@]}"; do
  if [[ $INPUT_RETRY_FAILED == true &&
    $word =~ ^--(warn-error|defer-state|vars|project-dir|profiles-dir|target-path)(=|$) ]]; then
    echo "dbt retry would drop ${word%%=*}; set it as an input or a DBT_ variable instead" >&2
    exit 2
  fi
  if [[ $word == -* ]]; then
    option=${word%%=*}
    [[ $word == *=* ]] || continue
    word=${word#*=}
  fi
  case $option in
    --select | -s | --models | --model | -m) selectors+=("$word") ;;
    --selector) selectors+=("--selector=$word") ;;
    --project-dir | --profiles-dir | --profile | --target | -t | --vars) listing+=("$option" "$word") ;;
    --target-path) target=$word ;;
  esac
done
read -ra words <<< "$INPUT_COMMAND"
common=() vars=()
[[ -z $INPUT_PROJECT_DIR ]] || common+=(--project-dir "$INPUT_PROJECT_DIR")
[[ -z $INPUT_PROFILES_DIR ]] || common+=(--profiles-dir "$INPUT_PROFILES_DIR")
[[ -z $INPUT_TARGET ]] || common+=(--target "$INPUT_TARGET")
[[ $INPUT_VARS == '{}' ]] || vars=(--vars "$INPUT_VARS")
words+=("${common[@]}")
[[ -z $INPUT_THREADS ]] || words+=(--threads "$INPUT_THREADS")
[[ $INPUT_SELECT == '[]' ]] || words+=(--select "${input_select[*]}")
[[ $INPUT_EXCLUDE == '[]' ]] || words+=(--exclude "${input_exclude[*]}")
words+=("${vars[@]}")
[[ $INPUT_FULL_REFRESH == false ]] || words+=(--full-refresh)
words+=("${input_args[@]}")
export DBT_USE_COLORS=${DBT_USE_COLORS:-false}
# dbt copies this into its results, which another task may overwrite in a shared folder.
export DBT_ENV_CUSTOM_ENV_quorate=$QUORATE_IDEMPOTENCY_KEY/$QUORATE_ATTEMPT
project=${INPUT_PROJECT_DIR:-${DBT_ENGINE_PROJECT_DIR:-${DBT_PROJECT_DIR:-.}}}
setting() { sed -nE "s/^$1: *[\"']?([^\"'#]*[^\"'#[:space:]]).*/\1/p" "$project/dbt_project.yml" 2> /dev/null || :; }
# A selector that compares with an earlier run matches nothing if nothing has changed.
compares() {
  [[ $* =~ (state|result|source_status): ]] ||
    { [[ $* == *--selector=* ]] && grep -qsE '(state|result|source_status)' "$project/selectors.yml"; }
}

if [[ $INPUT_INSTALL_PACKAGES == true && ! $INPUT_COMMAND =~ ^(deps|clean|debug|init)$ &&
  (-f $project/packages.yml || -f $project/dependencies.yml) ]]; then
  packages=$(setting packages-install-path)
  # shellcheck disable=SC2094 # The folder is opened only to be locked.
  {
    flock 9 2> /dev/null || :
    [[ $packages == *'{'* || -n $(cd "$project" && ls "${packages:-dbt_packages}" 2> /dev/null) ]] ||
      dbt deps "${common[@]}" "${vars[@]}"
  } 9< "$project"
fi

scratch=$(mktemp -d "${TMPDIR:-/tmp}/dbt.XXXXXX")
trap 'rm -rf "$scratch"' EXIT
# The first line is a checksum, since the log may have been cut or masked.
if [[ $INPUT_RETRY_FAILED == true && -s ${QUORATE_RESUME-} &&
  $(head -n 1 "$QUORATE_RESUME") == "$(tail -n +2 "$QUORATE_RESUME" | cksum)" ]]; then
  echo "running only the nodes that the last attempt did not complete"
  tail -n +2 "$QUORATE_RESUME" | tee "$scratch/left" > "$scratch/run_results.json"
  words=(retry --state "$scratch" "${common[@]}" "${vars[@]}")
elif [[ $INPUT_RETRY_FAILED == true && $QUORATE_ATTEMPT != 1 ]]; then
  echo "running all nodes: the last attempt left no usable results, or a setting has changed"
fi
code=0
: > "$scratch/steps"
dbt "${words[@]}" || code=$?

target=${target:-$(setting target-path)}
[[ $target == /* ]] || target=$project/${target:-target}
results=$target/run_results.json
[[ $INPUT_COMMAND != source* ]] || results=$target/sources.json
if [[ -f $results ]] && command -v python3 > /dev/null; then
  results_py | python3 -I - "$results" "$scratch" "$code" > "$scratch/steps" || :
fi
# The worker reads the models and their lineage from these copies.
if [[ -n ${QUORATE_OUTPUT-} && -s $scratch/names && $INPUT_COMMAND != source* ]]; then
  { mkdir -p "${QUORATE_OUTPUT%/*}/dbt" && cp "$results" "$target/manifest.json" "${QUORATE_OUTPUT%/*}/dbt"; } 2> /dev/null || :
fi
if [[ $code != 0 && $INPUT_RETRY_FAILED == true && -s $scratch/left ]]; then
  { cksum < "$scratch/left"; cat "$scratch/left"; } | sed 's/^/::resume /'
fi
cat "$scratch/steps"
[[ $code != 0 || ! -e $scratch/failed ]] || code=1
if ((code != 0)); then
  sed -nE '/^::step failed /{s/^([^ ]+ ){3}([^ ]+)/error: \2:/p;q}' "$scratch/steps" >&2
  exit "$code"
fi
[[ $INPUT_ALLOW_EMPTY == false ]] || exit 0
# A selector can match models or sources that have nothing to check. dbt then only warns.
if [[ $INPUT_COMMAND =~ ^(test|source .*freshness)$ ]] && ! compares "${selectors[@]}"; then
  if [[ ! -f $results ]]; then
    echo "dbt left no $results to show what it checked; let it write there, or set allow_empty" >&2
    exit 1
  elif grep -qF -- "\"$DBT_ENV_CUSTOM_ENV_quorate\"" "$results" && grep -qE '"results": ?\[\]' "$results"; then
    [[ $INPUT_COMMAND == test ]] && check='test' || check='source with a freshness rule'
    echo "dbt $INPUT_COMMAND selected no $check; correct the selection, or set allow_empty" >&2
    exit 1
  fi
fi
# dbt only warns about a selector without nodes. A name in the results proves its selector, and
# dbt lists the nodes of each other selector.
case $INPUT_COMMAND in
  run) listing+=(--resource-type model) ;;
  seed | snapshot) listing+=(--resource-type "$INPUT_COMMAND") ;;
esac
read -rd '' -a selectors <<< "${selectors[*]}" || :
for selector in "${selectors[@]}"; do
  ! compares "$selector" || continue
  name=$(sed -E 's/^([0-9]*[+]|@)//; s/[+][0-9]*$//' <<< "$selector")
  ! grep -qsxF -- "$name" "$scratch/names" || continue
  which=(--select "$selector")
  [[ $selector != --selector=* ]] || which=("$selector")
  nodes=$(dbt ls --quiet --log-format text --no-write-json --output name \
    "${common[@]}" "${vars[@]}" "${listing[@]}" "${which[@]}") || { echo "$nodes" >&2; exit 1; }
  # The results are empty if `exclude` has removed every node.
  if [[ -z $nodes || ($INPUT_COMMAND =~ ^(build|run|seed|snapshot)$ && -e $scratch/names && ! -s $scratch/names) ]]; then
    echo "the selector ${selector#--selector=} matches no node; correct it, or set allow_empty" >&2
    exit 1
  fi
done
