name: overrides
allow_overrides: [params.tenant, tasks.find]
vars: {region: eu}
params: {api: "https://api.example.com", strict: true, tenant: acme, order: "1"}
tasks:
  - id: find
    http:
      url: "${{ params.api }}/orders/${{ params.order }}"
      headers: {authorization: "Bearer ${{ secrets.TOKEN }}"}
  - id: sign_off
    when: params.strict
    approval: {message: Send?, approvers: [ann]}
  - id: send
    needs: [find, sign_off]
    trigger_rule: none_failed
    http:
      url: "https://${{ params.tenant }}.${{ vars.region }}.example.com/"
      headers: {authorization: "Bearer ${{ secrets.TOKEN }}"}
