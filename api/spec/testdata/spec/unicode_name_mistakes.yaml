name: 每日 报表
params: {开始日期: x}
secrets: [密码]
env: {日期: x}
tasks:
  - {id: 抽取数据, run: "echo ${{ params.开始日期 }}"}
  - {id: 📈, needs: 抽取数, run: "echo ${{ params.开始日 }}"}
