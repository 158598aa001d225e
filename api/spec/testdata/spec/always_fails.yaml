# Mistakes that would make every run fail.
name: always-fails
params: {db: {type: secret, default: PG_URL}}
tasks:
  - {id: no_scheme, http: example.com/x}
  - {id: ftp, http: {url: "ftp://example.com/x"}}
  - {id: open, http: "${{ vars.service }}/x"}
  - {id: spliced, run: 'psql "${{ params.db }}"'}
  - {id: named, run: 'echo "${{ params.db | upper }}"'}
  - {id: right, env: {DB: "${{ params.db }}"}, run: psql "$DB"}
