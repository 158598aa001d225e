name: docker-and-ssh-wrong
params:
  text: {type: string}
tasks:
  - {id: a, docker: {image: a, command: python load.py}}
  - {id: b, docker: {image: a, command: [load, "${{ secrets.TOKEN }}"]}}
  - {id: c, docker: {image: a, command: [sh, -c, "echo ${{ params.text }}"]}}
  - {id: d, docker: {image: a, run: load, command: [load]}}
  - {id: e, docker: {image: a, mounts: ["data:/data"], pull: sometimes}}
  - {id: f, ssh: {host: a}}
  - {id: g, ssh: {host: a, run: load, key: ~/.ssh/id, known_hosts: ~/.ssh/known_hosts}}
  - {id: h, ssh: {host: a, run: load, options: {stricthostkeychecking: "no"}}}
  - {id: i, ssh: {host: "${{ secrets.HOST }}", run: load, port: 0, disconnect_timeout: 1s}}
  - {id: j, artifacts: [a], ssh: {host: a, run: load}}
