# yaml-language-server: $schema=workflow.json
# What it is about.

# The name comes last here.
name: messy
tasks: # the DAG
  - id: first   # by its name

    run: |
      echo one
        echo two

      # not a comment
    # said of retries
    retry: 2
    # closing
  # said of the second
  - id: second
    needs: [first]
    run: >-
      echo
      folded
    timeout: 5m
  - {id: third, needs: second, run: "true", timeout: 90s}
  - id: fourth
    needs:
      - first
      # before the third
      - third
    run: 'true'
    env:
      A: 1

      B: two
         lines

# The end.
