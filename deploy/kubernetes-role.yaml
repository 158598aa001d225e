# The permissions that a worker needs in each namespace where it runs `kubernetes` tasks.
# See docs/tasks/kubernetes.md.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate-jobs
rules:
  - {apiGroups: [batch], resources: [jobs], verbs: [create, get, list, watch, patch, delete]}
  - {apiGroups: [""], resources: [pods], verbs: [list, watch, delete]}
  - {apiGroups: [""], resources: [pods/log], verbs: [get]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch]}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  # In a Role, this rule covers only the Role's own namespace.
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}
