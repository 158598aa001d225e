name: overrides
allow_overrides: [params.tenant, tasks.find]
vars: {api: "https://api.example.com", strict: true}
params: {tenant: acme, order: "1"}
tasks:
  - id: find
    http:
      url: "${{ vars.api }}/orders/${{ params.order }}"
      headers: {authorization: "Bearer ${{ secrets.TOKEN }}"}
  - id: sign_off
    when: vars.strict
    approval: {message: Send?, approvers: [ann]}
  - id: send
    needs: [find, sign_off]
    trigger_rule: none_failed
    http:
      url: "https://${{ params.tenant }}.example.com/"
      headers: {authorization: "Bearer ${{ secrets.TOKEN }}"}
