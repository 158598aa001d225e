kind: template
description: Run a DataX job
inputs:
  job: {type: string, required: false, description: The job configuration as JSON text.}
  file: {type: string, required: false, description: A file with the job configuration.}
  params: {type: map, required: false, description: Values for the placeholders in the job.}
  private: {type: map, required: false, description: "Like `params`, but not in the command line."}
  jvm: {type: string, required: false, description: "JVM options, such as -Xms1g -Xmx2g."}
  interpret: {type: bool, default: false, description: Insert `params` without JSON escaping.}
  args: {type: list, required: false, description: More arguments for datax.py.}
one_of: [job, file]
run: |
  # In an ASCII locale, Java replaces all other characters of an argument.
  [[ $(locale charmap 2> /dev/null) != ANSI* ]] || export LANG=C.UTF-8
  launcher=${DATAX_HOME:+$DATAX_HOME/bin/datax.py}
  [[ ! -f ${DATAX_LAUNCHER-} ]] || launcher=$DATAX_LAUNCHER
  [[ -n $launcher ]] || launcher=$(command -v datax.py) || {
    echo "datax.py not found; set DATAX_HOME, or add its folder to PATH" >&2
    exit 127
  }
  # datax.py joins its options and the job's path into a shell command. So every value is quoted,
  # and the job is copied to a file whose name needs no quotes.
  quoted() { local quote="'\\''"; printf "'%s' " "${1//\'/$quote}"; }
  job=$(mktemp "$PWD/.datax.XXXXXX")
  trap 'rm -f "$job" "$job.log"' EXIT
  count=0
  for entry in "${input_params[@]}" "${input_private[@]}"; do
    export "DATAX_ENTRY_$((count += 1))=$entry"
  done
  # DataX would skip a blank value, escape nothing, and confuse $day with $day2. So the placeholders
  # are filled here.
  if [[ -n $INPUT_JOB ]]; then printf %s "$INPUT_JOB"; else cat -- "$INPUT_FILE"; fi | LC_ALL=C awk '
    function placeholder(text) {
      if (match(text, /^[$][{][^}]+[}]/)) return substr(text, 3, RLENGTH - 3)
      return match(text, /^[$][A-Za-z0-9_]+/) ? substr(text, 2, RLENGTH - 1) : ""
    }
    function insert(name,   text, at, c) {
      text = values[name]
      if (ENVIRON["INPUT_INTERPRET"] == "true") { printf "%s", text; return }
      for (at = 1; at <= length(text); at++) {
        c = substr(text, at, 1)
        if (c == "$" && (placeholder(substr(text, at)) in values)) {
          print "DataX would misread the value of " name ", which names a parameter;" \
            " rename that parameter" | "cat >&2"
          exit 2
        }
        printf "%s", (closer == "" ? c : c == closer || c == "\\" ? "\\" c : (c in codes) ? codes[c] : c)
      }
    }
    BEGIN {
      for (i = 1; i < 32; i++) codes[sprintf("%c", i)] = sprintf("\\u%04x", i)
      for (i = 1; ("DATAX_ENTRY_" i) in ENVIRON; i++) {
        entry = ENVIRON["DATAX_ENTRY_" i]; equals = index(entry, "=")
        values[substr(entry, 1, equals - 1)] = substr(entry, equals + 1)
      }
    }
    NR > 1 { print "" }
    {
      for (i = 1; i <= length($0); i += width) {
        one = substr($0, i, 1); two = substr($0, i, 2); width = 1
        if (closer == "*/") { if (two == closer) { closer = ""; width = 2 } }
        else if (one == "$" && ((found = placeholder(substr($0, i))) in values)) {
          width = RLENGTH; insert(found); continue
        }
        else if (closer != "") { if (one == closer) closer = ""; else if (one == "\\") width = 2 }
        else if (two == "//") width = length($0)
        else if (two == "/*") { closer = "*/"; width = 2 }
        else if (one == "\"" || one == "\047") closer = one
        printf "%s", substr($0, i, width)
      }
    }' > "$job"
  jvm='' params='' words=()
  read -rd '' -a options <<< "$INPUT_JVM" || true
  for option in "${options[@]}"; do jvm+=$(quoted "$option"); done
  for entry in "${input_params[@]}"; do params+=$(quoted "-D$entry"); done
  [[ -z $jvm ]] || words+=("--jvm=$jvm")
  [[ -z $params ]] || words+=("--params=$params")
  python=${PYTHON_LAUNCHER:-$(command -v python || echo python3)}
  "$python" "$launcher" "${words[@]}" "${input_args[@]}" "$job" | tee "$job.log"
  # Without an error limit, DataX exits with 0 even if it has dropped every record. The pattern is
  # the label of the failed records in its summary.
  failed=$(awk '/^读写失败总数 *:/ { count = $NF } END { print count + 0 }' "$job.log")
  grep -q '^读写失败总数' "$job.log" || grep -q errorLimit "$job" ||
    echo "warning: DataX printed no summary, so dropped records would go unnoticed;" \
      "set job.setting.errorLimit" >&2
  if [[ $failed != 0 ]] && ! grep -q errorLimit "$job"; then
    echo "DataX dropped $failed records; to allow that, set job.setting.errorLimit" >&2
    exit 1
  fi
