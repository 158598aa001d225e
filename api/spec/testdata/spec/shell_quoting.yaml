# `shell_quote` produces one shell word, and works only where the shell parses words.
name: quoted
params: {x: ''}
tasks:
  - id: safe
    run: |
      # it's quoted
      echo a${{ params.x | shell_quote }} "$(echo ${{ params.x | shell_quote }})"
  - id: letters
    run: echo "hello ${{ params.x | shell_quote }}"
  - id: document
    run: |
      cat <<END
      ${{ params.x | shell_quote }}
      END
  - id: no_shell
    shell: python3
    run: print(${{ params.x | shell_quote }})
