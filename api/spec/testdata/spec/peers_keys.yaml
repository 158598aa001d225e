# Keys from other tools that produce hints, and two keys with the same meaning.
name: peers-keys
catchup_window: 6h
overlapPolicy: skip
prohibit_overlap: true
onExit: clean
warning_type: FAILURE
failure_strategy: CONTINUE
suspend: true
cwd: /srv
params: {share: {type: double, default: 0.5}}
tasks:
  - {id: a, run: "true", max_retries: 3, executor: {type: docker}, interpreter: python3, cwd: src}
  - {id: b, run: "true", container: alpine, image: alpine, args: [a], concurrency: 2, max_attempts: 3}
  - {id: c, run: "true", on_failure: d, suspend: {}, router: {}, type: http}
  - {id: d, command: [echo, hi], retry: {max_retries: 3}}
