dag_id: from-airflow
schedule_interval: "@daily"
catchup: false
default_args: {retries: 2}
env:
  - A: 1
  - B: two
params: [{day: monday}, {n: 3}]
tasks:
  extract: {bash_command: ./extract, execution_timeout: 5m, priority_weight: 3, sla: 1h}
  load:
    task_id: load
    bash_command: ./load
