# Analyses a Cargo.lock in a larger DAG whose tasks cross-check each other and write a report.
#
#     quorate run examples/crates.quorate.yaml -p lockfile="$PWD/Cargo.lock"
#
#   lockfile ─┬─ packages ─┬─ sources ─────────────────────────┐
#             │            ├─ duplicates ──────────────────────┤
#             │            └─ edges ─┬─ depth ─────────────────┼─ report ─┐
#             │                      ├─ direct ────────────────┤          │
#             │                      ├─ ends ──────────────────┤          ├─ verify ── publish
#             │                      ├─ transitive ─┬──────────┘          │
#             │                      │              └─ reach ─────────────┤
#             │                      └─ layers ───────────────────────────┤
#             ├─ recount ─────────────────────────────────────────────────┤
#             └─ unchanged ───────────────────────────────────────────────┘
#
# The scripts in crates/ are shipped to the workers. Tasks pass tables as artifacts and single
# numbers as outputs.
name: crates
description: Reports on the packages and the dependency graph of a Cargo.lock.
labels: {example: crates}

params:
  lockfile:
    type: string
    description: absolute path of the lockfile, such as -p lockfile="$PWD/Cargo.lock"
    required: true
  ledger:
    type: string
    default: ""
    description: file in which every attempt logs its start and end
  pace:
    type: float
    default: 0
    description: seconds that every attempt sleeps first, so that you can watch the run
files: [crates/]

env:
  LOCKFILE: ${{ params.lockfile }}
  LEDGER: ${{ params.ledger }}
  PACE: ${{ params.pace }}
  LC_ALL: C # the same collation for sort, join and comm

timeout: 10m

defaults:
  timeout: 1m
  # Every task is safe to repeat, so it starts again if its worker is lost.
  retry: {limit: 1, delay: 1s}
  # A wrapper for all scripts that writes the ledger and sleeps. `$0` is the script.
  shell:
    - bash
    - -euo
    - pipefail
    - -c
    - |
      note() {
        [ -z "$LEDGER" ] ||
          echo "$(date +%s%N) $QUORATE_TASK $QUORATE_ATTEMPT $1" >> "$LEDGER"
      }
      # Log the end once, even if SIGTERM arrives twice.
      trap 'trap "" TERM; note ended' EXIT
      note began
      sleep "$PACE"
      source "$0"

tasks:
  - id: lockfile
    name: Validate, hash and copy the lockfile
    run: |
      fail() { echo "$1: $LOCKFILE" >&2; exit 1; }
      [[ "$LOCKFILE" = /* ]] || fail "not an absolute path"
      grep -q '^\[\[package\]\]$' "$LOCKFILE" || fail "not a Cargo.lock"
      echo "sha256=$(sha256sum < "$LOCKFILE" | cut -d' ' -f1)" | tee -a "$QUORATE_OUTPUT"
      cp "$LOCKFILE" Cargo.lock
    artifacts: [Cargo.lock]

  # The counts are invalid if cargo rewrites the file during the run, so check it twice. Attempt 1
  # always fails on purpose, and the retry checks again a second later. This also demonstrates a
  # retry.
  - id: unchanged
    name: Check that the lockfile is unchanged
    needs: lockfile
    run: |
      echo "$SHA256  $LOCKFILE" | sha256sum --check
      [ "$QUORATE_ATTEMPT" -gt 1 ] || { echo "unchanged so far; retrying to check again" >&2; exit 75; }
    env: {SHA256: "${{ tasks.lockfile.outputs.sha256 }}"}

  - id: packages
    name: Number the packages
    needs: lockfile
    inputs: [lockfile]
    run: crates/packages.sh
    artifacts: [packages]

  - id: sources
    name: Packages by source
    needs: packages
    inputs: [lockfile]
    run: crates/sources.sh
    artifacts: [sources]

  - id: duplicates
    name: Crates in several versions
    needs: packages
    inputs: [packages]
    run: crates/duplicates.sh
    artifacts: [duplicates]

  - id: edges
    name: List the dependency edges
    needs: packages
    inputs: [lockfile, packages]
    run: crates/edges.sh
    artifacts: [edges, acyclic]

  - id: depth
    name: The longest chain
    needs: [packages, edges]
    inputs: [packages, edges]
    run: crates/depth.sh
    artifacts: [chain]

  - id: direct
    name: Direct dependants of each crate
    needs: edges
    inputs: [edges]
    run: crates/direct.sh
    artifacts: [direct]

  - id: ends
    name: Roots and leaves of the graph
    needs: [packages, edges]
    inputs: [packages, edges]
    run: crates/ends.sh

  - id: transitive
    name: All dependants of each crate
    needs: edges
    inputs: [edges]
    run: crates/transitive.sh
    artifacts: [transitive]

  - id: report
    name: Write the Markdown report
    needs: [packages, sources, duplicates, edges, depth, direct, ends, transitive]
    inputs: [packages, sources, duplicates, depth, direct, transitive]
    run: crates/report.sh
    env:
      PACKAGE_COUNT: ${{ tasks.packages.outputs.count }}
      EDGE_COUNT: ${{ tasks.edges.outputs.count }}
      DUPLICATE_COUNT: ${{ tasks.duplicates.outputs.count }}
      DEPTH: ${{ tasks.depth.outputs.depth }}
      ROOTS: ${{ tasks.ends.outputs.roots }}
      LEAVES: ${{ tasks.ends.outputs.leaves }}
    artifacts: [report.md]

  # The remaining tasks compute the same numbers by other methods to verify the report.
  - id: recount
    name: Count again, without awk
    needs: lockfile
    inputs: [lockfile]
    run: crates/recount.sh

  - id: layers
    name: Measure the depth again, layer by layer
    needs: [packages, edges]
    inputs: [packages, edges]
    run: crates/layers.sh

  - id: reach
    name: Find the dependants of the first crate again
    needs: [edges, transitive]
    inputs: [edges]
    run: crates/reach.sh
    env:
      FIRST: ${{ tasks.transitive.outputs.first }}

  - id: verify
    name: Verify the report
    needs: [report, recount, layers, reach, unchanged]
    inputs: [report]
    run: crates/verify.sh
    env:
      PACKAGES: ${{ tasks.recount.outputs.packages }}
      EDGES: ${{ tasks.recount.outputs.edges }}
      DUPLICATES: ${{ tasks.recount.outputs.duplicates }}
      CRATES_IO: ${{ tasks.recount.outputs.crates_io }}
      DEPTH: ${{ tasks.layers.outputs.depth }}
      REACH: ${{ tasks.reach.outputs.all }}

  - id: publish
    name: Publish the verified report
    needs: [report, verify]
    inputs: [report]
    run: cat report.md
    artifacts: [report.md]

outputs:
  packages: ${{ tasks.packages.outputs.count }}
  duplicates: ${{ tasks.duplicates.outputs.count }}
  depth: ${{ tasks.depth.outputs.depth }}
