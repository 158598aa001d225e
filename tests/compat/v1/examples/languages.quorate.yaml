# Any program that takes a script: by its name, or with arguments of its own.
#
#     quorate run examples/languages.quorate.yaml
name: languages
description: One number, from one language to the next.

tasks:
  - id: strict
    shell: [bash, -eux] # shows each command in the log
    run: |
      n=$((6 * 7))
      echo "n=$n" >> "$QUORATE_OUTPUT"

  - id: tables
    needs: strict
    shell: [awk, -f]
    env: {N: "${{ tasks.strict.outputs.n }}"}
    run: |
      BEGIN {
        for (i = 1; i <= 3; i++) print ENVIRON["N"] " x " i " = " ENVIRON["N"] * i
        print "::output last=" ENVIRON["N"] * 3
      }

  - id: text
    needs: tables
    shell: [sed, -n, -f]
    env: {LAST: "${{ tasks.tables.outputs.last }}"}
    # With nothing on stdin there is nothing to edit; this only has to be a script that is right.
    run: s/a/b/p

outputs: {last: "${{ tasks.tables.outputs.last }}"}
