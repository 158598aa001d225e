env:
  PATH: /opt/tool/bin:$PATH
  DATA: ${data_home:-/srv}/in
  PRICE: $5 or 6$
  HASH: $2b$10$abcDEF
  QUOTED: "${{ '$' }}HOME ${{ '$USER' }}"
  SCRIPT: |
    export PATH=$TOOL/bin:$PATH
run: echo "$DATA"
