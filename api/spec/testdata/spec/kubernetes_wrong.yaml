name: pods
tasks:
  - {id: no_image, kubernetes: {namespace: batch}}
  - {id: no_container, kubernetes: {pod: {spec: {}}}}
  - {id: values, kubernetes: {image: a, namespace: Batch, cpu: two, memory: 1GB, pull: Always}}
  - {id: one_string, kubernetes: {image: a, command: echo hello}}
  - {id: reference, kubernetes: {image: a, args: [$(TOKEN)]}}
  - {id: secret, kubernetes: {image: a, args: ["${{ secrets.TOKEN }}"]}}
  - {id: restarts, kubernetes: {image: a, pod: {spec: {restartPolicy: OnFailure}}}}
  - {id: manifest, kubernetes: {pod: {kind: Pod, spec: {containers: [{image: a}]}}}}
  - {id: credentials, kubernetes: {image: a, kubeconfig: /etc/kubeconfig, backoffLimit: 3}}
  - {id: files, kubernetes: {image: a}, artifacts: [out.csv], inputs: [values/a], limits: {cpu: 1}}
