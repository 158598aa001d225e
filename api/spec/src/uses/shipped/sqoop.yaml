kind: template
description: Run a Sqoop import or export
inputs:
  tool:
    type: string
    description: The Sqoop tool, such as import or export.
    pattern: "[a-z][a-z-]*"
  connect: {type: string, required: false, description: The JDBC URL.}
  username: {type: string, required: false, description: The user name.}
  password: {type: string, required: false, description: The password. Pass a secret.}
  conf: {type: map, required: false, description: Hadoop settings (-D).}
  interpret: {type: bool, default: false, description: Let Sqoop strip double quotes from `args`.}
  args: {type: list, required: false, description: "The tool's arguments, such as --table NAME."}
run: |
  # In an ASCII locale, Java replaces all other characters of an argument.
  [[ $(locale charmap 2> /dev/null) != ANSI* ]] || export LANG=C.UTF-8
  PATH=${SQOOP_HOME:+$SQOOP_HOME/bin:}$PATH
  if [[ -n ${QUORATE_CONNECTION_URL-} ]]; then
    if [[ $QUORATE_CONNECTION_URL != jdbc:* || -n $INPUT_CONNECT$INPUT_USERNAME$INPUT_PASSWORD ]]; then
      echo "the connection must have a jdbc: URL, and it replaces the inputs" \
        "connect, username and password" >&2
      exit 2
    fi
    INPUT_CONNECT=$QUORATE_CONNECTION_URL INPUT_USERNAME=$QUORATE_CONNECTION_USER
    INPUT_PASSWORD=$QUORATE_CONNECTION_PASSWORD
  fi
  for entry in "${input_conf[@]}"; do
    if [[ $entry == *\" ]]; then
      echo "some versions of Hadoop would misread the value of ${entry%%=*} and drop its final" \
        "double quote; use single quotes, or add a space at the end" >&2
      exit 2
    fi
  done
  # Hadoop's options must come right after the tool.
  words=("$INPUT_TOOL")
  for entry in "${input_conf[@]}"; do words+=(-D "$entry"); done
  [[ -z $INPUT_CONNECT ]] || words+=(--connect "$INPUT_CONNECT")
  [[ -z $INPUT_USERNAME ]] || words+=(--username "$INPUT_USERNAME")
  log=$(mktemp "${TMPDIR:-/tmp}/sqoop.XXXXXX")
  trap 'rm -f "$log"' EXIT
  if [[ -n $INPUT_PASSWORD ]]; then
    password=$(mktemp "$PWD/.sqoop.XXXXXX")
    trap 'rm -f "$log" "$password"' EXIT
    # Sqoop would take a line break as part of the password.
    printf %s "$INPUT_PASSWORD" > "$password"
    words+=(--password-file "file://$password")
  fi
  # Sqoop strips one pair of double quotes from a value. Arguments after -- go to another program.
  is_final=$INPUT_INTERPRET
  for word in "${input_args[@]}"; do
    [[ $word != -- ]] || is_final=true
    if [[ $is_final == false && $word == \"*\" ]]; then word=\"$word\"; fi
    words+=("$word")
  done
  { sqoop "${words[@]}" 2>&1 >&3 | tee "$log" >&2; } 3>&1
  # An incremental import only logs the failure of its last step.
  if grep -q 'Merge MapReduce job failed' "$log"; then
    echo "the new rows were not merged into the target folder" >&2
    exit 1
  fi
