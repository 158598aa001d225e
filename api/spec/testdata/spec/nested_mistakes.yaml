params:
  regions: [eu, us]
tasks:
  - id: no_name
    workflow: {version: latest}
  - id: bad_name
    workflow: Bulk Load
  - id: bad_version
    workflow: {name: load, version: newest, wait: maybe}
  - id: version_zero
    workflow: {name: load, version: 0, params: [a]}
  - id: worker_keys
    workflow: {name: load, tasks: []}
    runs_on: {zone: eu}
    env: {A: b}
  - id: no_items
    for_each: {max_parallel: 0}
    run: echo
  - id: no_list
    for_each: a, b
    run: echo
  - id: taken
    for_each: {items: [a], as: params}
    run: echo
  - id: taken_too
    for_each: {items: [a], as: index}
    run: echo
  - id: too_early
    for_each: "${{ item }}"
    when: item == 1
    run: echo
  - id: renamed
    for_each: {items: [a], as: region}
    env: {A: "${{ item }}"}
    run: echo
  - id: unsafe
    for_each: "${{ params.regions }}"
    run: echo ${{ item }} ${{ index }}
  - id: chooses
    for_each: [a]
    switch: [{else: unsafe}]
  - id: not_each
    run: echo ${{ item }}
  - id: nothing
    workflow:
