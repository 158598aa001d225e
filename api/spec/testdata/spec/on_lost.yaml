name: payments
defaults: {on_lost: fail}
tasks:
  - {id: collect, run: ./collect.sh, on_lost: retry}
  - {id: pay, needs: collect, run: ./pay.sh, on_lost: hold}
  - {id: mail, needs: pay, run: ./mail.sh}
  - {id: typo, run: ./typo.sh, on_lost: hodl}
  - {id: other, run: ./other.sh, on_lost: "7"}
  - {id: list, run: ./list.sh, on_lost: [hold]}
  - {id: train, run: ./train.sh, on_master_loss: continue}
  - {id: odd, run: ./odd.sh, on_master_loss: retry}
tasks:
  - {id: plain, run: ./charge}
  - {id: retried, run: ./load, retry: 1}
  - {id: only_exits, run: ./load, retry: {limit: 1, on: [exit]}}
  - {id: losses, run: ./load, retry: {limit: 1, on: [worker_lost]}}
  - {id: allowed, run: ./load, on_lost: retry}
  - {id: declared, run: ./charge, retry: 1, on_lost: hold}
  - {id: sensor, wait: {file: /srv/ready}}
