# Runs two Kubernetes Jobs: one from short fields, and one from a pod template.
# The worker needs credentials for a cluster; see docs/tasks/kubernetes.md.
#
#   quorate submit examples/kubernetes.quorate.yaml --wait
name: kubernetes
description: Counts rows in one pod and reports the result in another.

params:
  rows: 1000

tasks:
  - id: count
    kubernetes:
      image: alpine:3
      run: echo "rows=$(seq "$ROWS" | wc -l)" >> "$QUORATE_OUTPUT"
      cpu: 100m
      memory: 64Mi
    env:
      ROWS: ${{ params.rows }}
    retry: 2
    # Without a timeout, a pod that cannot start waits until the run is cancelled.
    timeout: 10m

  - id: report
    needs: count
    kubernetes:
      pod:
        spec:
          securityContext: {runAsNonRoot: true, runAsUser: 65534}
          containers:
            - name: report
              image: alpine:3
              command: [echo, "rows:", "${{ tasks.count.outputs.rows }}"]
              volumeMounts: [{name: scratch, mountPath: /scratch}]
          volumes: [{name: scratch, emptyDir: {}}]
    timeout: 10m
