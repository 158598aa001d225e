name: deploy
params: {kind: none}
triggers:
  - {webhook: HOOK, when: "event.headers['X-GitHub-Event'] == 'push'"}
  - {webhook: HOOK, when: event.headers.x-github-event == 'push'}
  - {webhook: HOOK, when: event.body.action == opened}
  - {webhook: HOOK, when: event.action == 'opened'}
  - {webhook: HOOK, when: params.kind == 'push'}
  - {webhook: HOOK, when: event.body.a && event.body.b}
  - {webhook: HOOK, params: {kind: "${{ event.headers.authorization }}"}}
  - {workflow: etl, when: event.headers.host == 'a'}
run: echo
