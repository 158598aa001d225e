name: 日报
description: 汇总每日销售数据
labels: {团队: 数据}
timezone: Asia/Shanghai
schedule: {cron: 30 2 * * 1-5, calendar: 工作日}
files: ["2026"]
params:
  行数: {type: int, default: 10, min: 1, description: 最多读取的行数}
tasks:
  - {id: 抽取, run: echo 完成 | tee 结果, artifacts: [结果]}
  - {id: 汇总, needs: 抽取, noop: true}
  - {id: 归档, needs: 抽取, run: "true", disabled: true}
