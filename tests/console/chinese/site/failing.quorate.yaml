name: 对账
schedule: {cron: "0 */6 * * *", paused: true}
triggers: {name: 失败后, workflow: 日报, state: failed}
tasks:
  - {id: 核对, run: echo 金额不一致 >&2; exit 3, retry: {limit: 1, delay: 10ms}}
  - {id: 入账, needs: 核对, run: "true"}
  - {id: 超时, run: sleep 600, timeout: 200ms}
  - {id: 容错, run: exit 1, continue_on_failure: true}
  - {id: 跳过, run: "true", when: 1 > 2}
  - {id: 子流程, workflow: 日报}
