kind: template
description: Run Hive SQL with beeline
inputs:
  sql: {type: string, required: false, description: The statements.}
  file: {type: string, required: false, description: A file with the statements.}
  url: {type: string, required: false, description: The JDBC URL. By default beeline's own.}
  user: {type: string, required: false, description: The user name.}
  password: {type: string, required: false, description: The password. Pass a secret.}
  vars: {type: map, required: false, description: Hive variables (--hivevar).}
  conf: {type: map, required: false, description: Hive settings (--hiveconf).}
  args: {type: list, required: false, description: More arguments for beeline.}
one_of: [sql, file]
run: |
  # In an ASCII locale, Java replaces all other characters of an argument.
  [[ $(locale charmap 2> /dev/null) != ANSI* ]] || export LANG=C.UTF-8
  PATH=${HIVE_HOME:+$HIVE_HOME/bin:}$PATH
  if [[ -n ${QUORATE_CONNECTION_URL-} ]]; then
    if [[ $QUORATE_CONNECTION_URL != jdbc:* || -n $INPUT_URL$INPUT_USER$INPUT_PASSWORD ]]; then
      echo "the connection must have a jdbc: URL, and it replaces the inputs" \
        "url, user and password" >&2
      exit 2
    fi
    INPUT_URL=$QUORATE_CONNECTION_URL INPUT_USER=$QUORATE_CONNECTION_USER
    INPUT_PASSWORD=$QUORATE_CONNECTION_PASSWORD
  fi
  for entry in "${input_vars[@]}" "${input_conf[@]}"; do
    if [[ $entry == *\" ]]; then
      echo "some versions of beeline would misread the value of ${entry%%=*} and drop its final" \
        "double quote; use single quotes, or add a space at the end" >&2
      exit 2
    fi
  done
  scratch=$(mktemp -d "$PWD/.hive.XXXXXX")
  trap 'rm -rf "$scratch"' EXIT
  # Some versions of beeline skip a last statement that has no line break after it.
  if [[ -n $INPUT_SQL ]]; then printf %s "$INPUT_SQL"; else cat -- "$INPUT_FILE"; fi > "$scratch/sql"
  printf '\n;\n' >> "$scratch/sql"
  words=(-f "$scratch/sql")
  [[ -z $INPUT_URL ]] || words+=(-u "$INPUT_URL")
  [[ -z $INPUT_USER ]] || words+=(-n "$INPUT_USER")
  if [[ -n $INPUT_PASSWORD ]]; then
    printf %s "$INPUT_PASSWORD" > "$scratch/password"
    words+=(-w "$scratch/password")
  fi
  for entry in "${input_vars[@]}"; do words+=(--hivevar "$entry"); done
  for entry in "${input_conf[@]}"; do words+=(--hiveconf "$entry"); done
  beeline "${words[@]}" "${input_args[@]}"
