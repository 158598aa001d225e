name: 每日报表
params: {日期: {type: date, default: 2026-01-01}}
tasks:
  - {id: 抽取, run: "echo ${{ params.日期 | shell_quote }}"}
  - id: Größe
    needs: 抽取
    when: tasks.抽取.outputs.行数 > 0
    sql: {connection: DB, query: "select :日期", params: {日期: "${{ params.日期 }}"}}
  - {name: 加载, workflow: 子流程}
