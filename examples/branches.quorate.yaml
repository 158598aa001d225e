# Branches on a task's output. A switch takes the first condition that is true and skips the other
# branches. The join task's trigger rule lets it run after whichever load was chosen.
name: branches
params:
  rows: {type: int, default: 50}
tasks:
  - id: count
    run: echo "rows=$ROWS" >> "$QUORATE_OUTPUT"
    env: {ROWS: "${{ params.rows }}"}
  - id: route
    needs: count
    switch:
      - when: tasks.count.outputs.rows | int > 1000
        then: load_in_parts
      - when: tasks.count.outputs.rows | int > 0
        then: load
      - else: say_so
  - id: load_in_parts
    run: echo "loading part by part"
  - id: load
    run: echo "loading at once"
  - id: say_so
    run: echo "nothing to load"
  - id: report
    needs: [load, load_in_parts]
    trigger_rule: none_failed_min_one_success
    run: echo "loaded"
  - id: alarm
    needs: report
    when: params.rows > 100000
    run: echo "that was a lot"
