# Keywords from other tools, in any letter case.
name: peers-words
concurrency: {limit: 1, on_conflict: Forbid}
maxActiveSteps: 3
execution_type: PARALLEL
start_date: 2026-01-01
schedule: {cron: "0 2 * * *", every: 10m}
tasks:
  - {id: a, run: "true", retryPolicy: {limit: 3, intervalSec: 5}, workingDir: src}
  - {id: b, run: "true", depends: "a && c", continueOn: true, runs-on: ubuntu-latest}
  - {id: c, command: python3, script: print(1)}
  - {id: d, run: "true", output: RES, flag: "YES", task_type: SHELL, max_parallel: 2}
  - {id: e, run: "true", preconditions: [{condition: x}], pool_slots: 2, fail_retry_times: 2}
  - {id: f, approval: {message: well?, inputs: {c: strng, d: integer, e: some text}}}
  - {name: Build the thing, run: make}
  - {id: g, needs: build_the_thing, run: "true", description: x, parameters: {a: 1}}
