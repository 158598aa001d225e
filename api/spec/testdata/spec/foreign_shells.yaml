name: shells-of-others
tasks:
  - {id: a, shell: bash -c, run: "true"}
  - {id: b, shell: "bash {0}", run: "true"}
  - {id: c, shell: "bash --noprofile -eo pipefail {0}", run: "true"}
  - {id: d, shell: /bin/bash -lc, run: "true"}
  - {id: e, shell: bin/tool, run: "true"}
