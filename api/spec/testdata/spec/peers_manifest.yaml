apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {generateName: hello-}
spec:
  entrypoint: hello
  templates:
    - name: hello
      container: {image: busybox, command: [echo, hello]}
