# Loads a day's revenue into a PostgreSQL table that rejects stale writers. See README.md.
#
#     psql -f examples/postgres/fence.sql
#     quorate run examples/postgres/revenue.quorate.yaml -p host=/var/run/postgresql
#
name: revenue
description: Loads revenue by country into a fenced table.

params:
  day: 2026-11-23
  host: {type: string, default: /var/run/postgresql, description: PostgreSQL host or socket directory.}
  user: postgres
  database: postgres

env:
  DAY: ${{ params.day }}

tasks:
  - id: count
    run: |
      cat >> "$QUORATE_OUTPUT" <<EOF
      rows<<END
      de,33.10
      fr,151.90
      us,64.50
      END
      EOF

  - id: load
    needs: count
    run: |
      # Set the token on the session, so that the database sees it with every statement.
      export PGOPTIONS="-c quorate.fencing_token=$QUORATE_FENCING_TOKEN -c quorate.fencing_resource=revenue/$DAY"
      # Replace the whole day in one transaction.
      psql --no-psqlrc --quiet --single-transaction -v ON_ERROR_STOP=1 -v day="$DAY" <<EOF
      DELETE FROM revenue WHERE day = :'day';
      CREATE TEMPORARY TABLE fresh (country text, amount numeric);
      COPY fresh FROM STDIN (FORMAT csv);
      $ROWS
      \.
      INSERT INTO revenue SELECT :'day', country, amount FROM fresh;
      EOF
    env:
      ROWS: ${{ tasks.count.outputs.rows }}
      PGHOST: ${{ params.host }}
      PGUSER: ${{ params.user }}
      PGDATABASE: ${{ params.database }}
    retry: 2
