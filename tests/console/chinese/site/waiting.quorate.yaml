name: 发布
concurrency: 1
tasks:
  - {id: 构建, run: echo 开始; sleep 600, pool: 报表}
  - {id: 排队, run: sleep 600, pool: 报表}
  - {id: 训练, run: "true", runs_on: {显卡: 有}}
  - {id: 重试, run: exit 1, retry: {limit: 1, delay: 1h, max_delay: 1h}}
  - {id: 延时, run: "true", delay: 2h}
  - {id: 依赖, wait: {workflow: 对账, on_failure: wait}}
  - {id: 审批, approval: {message: 是否发布？, timeout: 1h, inputs: {份数: int}}}
  - {id: 上线, needs: [构建, 审批], run: "true"}
