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
