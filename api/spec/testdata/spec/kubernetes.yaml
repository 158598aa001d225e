name: pods
params: {size: 2Gi}
defaults: {limits: {memory: 1Gi}}
tasks:
  - id: short
    kubernetes:
      image: alpine:3
      command: [sh, -c]
      args: [echo "$TOKEN", 1.10]
      context: prod
      namespace: batch
      cpu: 0.5
      memory: ${{ params.size }}
      pull: always
      image_pull_secret: registry
      service_account: etl
      labels: {team: data}
      node_selector: {kubernetes.io/arch: arm64}
    secrets: [TOKEN]
  - id: template
    kubernetes:
      pod:
        metadata: {annotations: {owner: data}}
        spec:
          terminationGracePeriodSeconds: 60
          containers: [{name: app, image: "alpine:3", args: ["$(HOME)"]}]
