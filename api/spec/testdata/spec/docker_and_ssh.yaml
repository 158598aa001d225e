name: docker-and-ssh
params:
  day: {type: date}
tasks:
  - id: command
    artifacts: [report.csv]
    limits: {memory: 1Gi}
    docker:
      image: reports:1
      pull: always
      entrypoint: []
      command: [report, "${{ params.day }}"]
      workdir: /app
      mounts: ["/srv/data:/data:ro"]
      user: 1000
      network: none
      privileged: false
  - id: script
    capture: stdout
    docker: {image: alpine:3, run: uname -r}
  - id: host
    ssh:
      host: db1.example.com
      port: 2222
      user: etl
      key: ${{ secrets.SSH_KEY }}
      known_hosts: ${{ vars.known_hosts }}
      config: none
      options: {ProxyJump: bastion, ConnectTimeout: 5}
      disconnect_timeout: 5m
      run: vacuumdb shop
