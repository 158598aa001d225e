kind: template
description: Run a dbt command
inputs:
  command:
    type: string
    default: build
    description: The command, such as run, test or "source freshness".
    pattern: "[a-z-]+( [a-z-]+)?"
  project_dir: {type: string, required: false, description: The folder of dbt_project.yml.}
  profiles_dir: {type: string, required: false, description: The folder of profiles.yml.}
  target: {type: string, required: false, description: The target in the profile.}
  select: {type: list, default: ["*"], description: Selectors of the nodes to include.}
  exclude: {type: list, required: false, description: Selectors of the nodes to leave out.}
  vars: {type: map, required: false, description: Project variables.}
  full_refresh: {type: bool, default: false, description: Rebuild incremental models.}
  threads: {type: int, required: false, description: The number of threads., min: 1}
  allow_empty: {type: bool, default: false, description: Succeed if a selector matches no node.}
  interpret: {type: bool, default: false, description: Let dbt render Jinja in `vars`.}
  install_packages: {type: bool, default: true, description: Run `dbt deps` if no package is installed.}
  retry_failed: {type: bool, default: false, description: A retry runs only the failed and skipped nodes.}
  args: {type: list, required: false, description: More arguments for dbt.}
run: |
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
  target=${DBT_TARGET_PATH-} option='' selectors=("${input_select[@]}") listing=()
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
  project=${INPUT_PROJECT_DIR:-${DBT_PROJECT_DIR:-.}}
  setting() { sed -nE "s/^$1: *[\"']?([^\"'#]*[^\"'#[:space:]]).*/\1/p" "$project/dbt_project.yml" 2> /dev/null || :; }

  if [[ $INPUT_INSTALL_PACKAGES == true && ! $INPUT_COMMAND =~ ^(deps|clean|debug|init)$ &&
    (-f $project/packages.yml || -f $project/dependencies.yml) ]]; then
    packages=$(setting packages-install-path)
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
    python3 -I - "$results" "$scratch" "$code" > "$scratch/steps" << 'END' || :
  import json, os, sys
  path, scratch, code = sys.argv[1:]
  found = json.load(open(path, encoding="utf-8"))
  if found["metadata"].get("env", {}).get("quorate") != os.environ["DBT_ENV_CUSTOM_ENV_quorate"]:
      sys.exit()
  words = dict.fromkeys(["success", "pass", "no-op", "reused"], "succeeded")
  words.update(warn="warning", skipped="skipped")
  nodes = [(words.get(node["status"], "failed"), node) for node in found["results"]]
  for word, node in sorted(nodes, key=lambda pair: pair[0] == "failed"):
      name, seconds = "_".join(node["unique_id"].split()), node.get("execution_time") or 0
      # Only whole lines, so that a secret is still masked.
      message = " ".join(line.strip() for line in str(node.get("message") or "").splitlines()[:3])
      sys.stdout.buffer.write(f"::step {word} {seconds:.3f} {name} {message}\n".encode())
  rest = [dict(node, message=None, compiled_code=None, timing=[], adapter_response={})
          for word, node in nodes if word in ("failed", "skipped")]
  args = found.get("args", {})
  # After a crash, nodes are missing from the results. dbt retry also ignores a failed hook.
  is_whole = code == "1" and not any(node["unique_id"].startswith("operation.") for node in rest)
  # dbt 2 does not restore the arguments for a retry.
  is_first_major = str(found["metadata"].get("dbt_version", "1.")).startswith("1.")
  is_whole = is_whole and (is_first_major or os.environ["INPUT_ARGS"] == "[]")
  with open(f"{scratch}/names", "w", encoding="utf-8") as file:
      file.writelines(f"{name}\n" for _, node in nodes for name in node["unique_id"].split(".")[2:3])
  if any(node["status"] in ("error", "fail", "runtime error") for _, node in nodes):
      open(f"{scratch}/failed", "w").close()
  with open(f"{scratch}/left", "w") as file:
      if rest and is_whole and args.get("which") in ("build", "run", "test", "seed", "snapshot"):
          args.update(vars={}, invocation_command="")
          print(json.dumps(dict(found, results=rest)), file=file)
  END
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
  # dbt only warns about a selector without nodes. A name in the results proves its selector, and
  # dbt lists the nodes of each other selector.
  case $INPUT_COMMAND in
    run) listing+=(--resource-type model) ;;
    seed | snapshot) listing+=(--resource-type "$INPUT_COMMAND") ;;
  esac
  read -rd '' -a selectors <<< "${selectors[*]}" || :
  for selector in "${selectors[@]}"; do
    # A selector that compares with an earlier run matches nothing if nothing has changed.
    [[ ! $selector =~ (state|result|source_status): ]] || continue
    name=$(sed -E 's/^([0-9]*[+]|@)//; s/[+][0-9]*$//' <<< "$selector")
    ! grep -qsxF -- "$name" "$scratch/names" || continue
    which=(--select "$selector")
    if [[ $selector == --selector=* ]]; then
      ! grep -qsE '(state|result|source_status)' "$project/selectors.yml" || continue
      which=("$selector")
    fi
    nodes=$(dbt ls --quiet --log-format text --no-write-json --output name \
      "${common[@]}" "${vars[@]}" "${listing[@]}" "${which[@]}") || { echo "$nodes" >&2; exit 1; }
    # The results are empty if `exclude` has removed every node.
    if [[ -z $nodes || ($INPUT_COMMAND =~ ^(build|run|seed|snapshot)$ && -e $scratch/names && ! -s $scratch/names) ]]; then
      echo "the selector ${selector#--selector=} matches no node; correct it, or set allow_empty" >&2
      exit 1
    fi
  done
