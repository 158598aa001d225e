# A handled failure does not fail the run. A switch checks the state of `fetch` and uses the mirror
# if it failed. A failure of `ping` is ignored. `old_way` is disabled and counts as succeeded.
name: failures
params:
  exit_code: {type: int, default: 7}
tasks:
  - id: ping
    run: exit 1
    continue_on_failure: true
  - id: fetch
    needs: ping
    run: exit "$EXIT_CODE"
    env: {EXIT_CODE: "${{ params.exit_code }}"}
  - id: fetched
    needs: fetch
    trigger_rule: all_done
    switch:
      - when: tasks.fetch.state == "succeeded"
        then: use
      - else: mirror
  - id: use
    run: echo "fetched"
  - id: mirror
    run: echo "took it from the mirror"
  - id: old_way
    needs: [use, mirror]
    trigger_rule: one_success
    disabled: true
    run: exit 1
  - id: done
    needs: old_way
    noop: true
