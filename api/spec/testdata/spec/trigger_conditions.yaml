name: deploy
params: {delivery: none}
triggers:
  - webhook: GITHUB_HOOK
    when: event.headers['x-github-event'] == 'push'
    params: {delivery: "${{ event.headers['x-github-delivery'] }}"}
  - {name: etl, workflow: etl, when: "${{ event.outputs.rows > 0 }}"}
  - {name: inbox, file: /data/in/*.csv, when: event.size > 0}
schedule: {cron: "CRON_TZ=Europe/Paris 5/15 16 */2 * SAT", dialect: vixie}
run: echo
