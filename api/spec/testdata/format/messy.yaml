# yaml-language-server: $schema=workflow.json
# What it is about.

jobs:   # the DAG


- name: first   # by its name


  script: |
      echo one
        echo two

      # not a comment
  # said of retries
  retries: 2
  # closing
# said of the second
-   depends_on: [first]
    command: >-
        echo
        folded
    timeout-minutes: 5
    id: second
-  {id: third, deps: second, command: "true", timeout_sec: 90}
-
    id: fourth
    env:
            A: 1


            B: two
               lines
    needs:
    - first
    # before the third
    -   third
    run: 'true'
# The name comes last here.
name:    messy


# The end.
