# Runs scripts in any interpreter, given by name or as a command with arguments.
#
#     quorate run examples/languages.quorate.yaml
name: languages
description: Passes a number between scripts in different languages.

tasks:
  - id: strict
    run: |
      n=$((6 * 7))
      echo "n=$n" >> "$QUORATE_OUTPUT"
    shell: [bash, -eux] # shows each command in the log

  - id: tables
    needs: strict
    run: |
      BEGIN {
        for (i = 1; i <= 3; i++) print ENVIRON["N"] " x " i " = " ENVIRON["N"] * i
        print "::output last=" ENVIRON["N"] * 3
      }
    shell: [awk, -f]
    env: {N: "${{ tasks.strict.outputs.n }}"}

  - id: text
    needs: tables
    # Standard input is empty, so sed edits nothing. The script only has to be valid.
    run: s/a/b/p
    shell: [sed, -n, -f]
    env: {LAST: "${{ tasks.tables.outputs.last }}"}

outputs: {last: "${{ tasks.tables.outputs.last }}"}
