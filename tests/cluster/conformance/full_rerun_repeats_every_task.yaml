#> wait @last
#> retry @last --all
#= run succeeded
#= first succeeded
#= second succeeded
name: repeat
params: {home: ""}
env: {LEDGER: "${{ params.home }}/ledger"}
tasks:
  - {id: first, run: 'echo once >> "$LEDGER"'}
  - {id: second, needs: first, run: 'test "$(wc -l < "$LEDGER")" = 2'}
