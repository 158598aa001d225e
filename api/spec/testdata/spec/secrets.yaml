name: export
secrets: [PG_URL]
tasks:
  - id: load
    secrets: TOKEN
    env: {AUTH: "u:${{ secrets.PASSWORD }}@${{ params.host }}"}
    run: ./load
  - id: tell
    http: {url: "https://example.com/", headers: {authorization: "Bearer ${{ secrets.TOKEN }}"}}
params: {host: db1}
