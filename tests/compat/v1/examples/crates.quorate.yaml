# What is in a Cargo.lock? Sixteen tasks find out, check each other, and write a report.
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
# Tasks share no files: they may run on different machines. Small tables go from one to the
# next as outputs, which may take 64 KiB a task, and arrive as environment variables.
name: crates
description: Counts the packages of a Cargo.lock, measures their dependency graph, and reports.
labels: {example: crates}

params:
  lockfile:
    type: string
    required: true
    description: the file to look at, as an absolute path, such as -p lockfile="$PWD/Cargo.lock"
  ledger:
    type: string
    default: ""
    description: a file to which every attempt adds a line when it begins and when it ends
  pace:
    type: float
    default: 0
    description: seconds that every attempt sleeps first, to have time to watch

timeout: 10m

env:
  LOCKFILE: ${{ params.lockfile }}
  LEDGER: ${{ params.ledger }}
  PACE: ${{ params.pace }}
  LC_ALL: C # one order for sort, join and comm

defaults:
  timeout: 1m
  # Scripts run inside of this: it keeps the ledger and the pace. `$0` is the script.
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
      # Once, also if whoever stops it says so twice.
      trap 'trap "" TERM; note ended' EXIT
      note began
      sleep "$PACE"
      source "$0"

tasks:
  - id: lockfile
    name: Is it a lockfile, and which
    run: |
      fail() { echo "$1: $LOCKFILE" >&2; exit 1; }
      [[ "$LOCKFILE" = /* ]] || fail "not an absolute path"
      grep -q '^\[\[package\]\]$' "$LOCKFILE" || fail "not a Cargo.lock"
      echo "sha256=$(sha256sum < "$LOCKFILE" | cut -d' ' -f1)" | tee -a "$QUORATE_OUTPUT"

  # Counts are worth nothing if cargo rewrites the file meanwhile. One look proves little, so
  # the first is never believed: attempt 1 fails on purpose, always, and the retry looks again
  # a second later. (It is also here to show a retry.)
  - id: unchanged
    name: The lockfile stays as it is
    needs: lockfile
    env: {SHA256: "${{ tasks.lockfile.outputs.sha256 }}"}
    retry: {limit: 1, delay: 1s}
    run: |
      echo "$SHA256  $LOCKFILE" | sha256sum --check
      [ "$QUORATE_ATTEMPT" -gt 1 ] || { echo "so far; look again, to be sure" >&2; exit 75; }

  - id: packages
    name: Number the packages
    needs: lockfile
    run: |
      awk -F'"' '
        /^\[/          { inside = $0 == "[[package]]" }
        !inside        { next }
        /^name = "/    { name = $2 }
        /^version = "/ { print ++id, name, $2 }
      ' "$LOCKFILE" > packages
      if [ -n "$(cut -d' ' -f2- packages | sort | uniq -d)" ]; then
        echo "a package comes from two sources in the same version" >&2; exit 1
      fi
      echo "count=$(wc -l < packages)" | tee -a "$QUORATE_OUTPUT"
      { echo "table<<END"; cat packages; echo END; } >> "$QUORATE_OUTPUT"

  - id: sources
    name: Packages by source
    needs: packages
    run: |
      awk -F'"' '
        /^\[/         { if (name) print source; name = "" }
        /^name = "/   { name = $2; source = "this workspace" }
        /^source = "/ { source = $2 }
        END           { if (name) print source }
      ' "$LOCKFILE" |
        sed -e 's|^registry+https://github.com/rust-lang/crates.io-index$|crates.io|' \
            -e 's|^[a-z]*+||' -e 's|[?#].*||' |
        sort | uniq -c | sort -k1,1nr -k2 | sed 's/^ *//' | tee sources
      { echo "table<<END"; cat sources; echo END; } >> "$QUORATE_OUTPUT"

  - id: duplicates
    name: Crates in several versions
    needs: packages
    env: {PACKAGES: "${{ tasks.packages.outputs.table }}"}
    run: |
      echo "$PACKAGES" | sort -k2,2 -k3,3V | awk '
        $2 != name { if (count > 1) print name, versions; name = $2; count = 0; versions = "" }
                   { count++; versions = versions (versions ? ", " : "") $3 }
        END        { if (count > 1) print name, versions }
      ' | tee duplicates
      echo "count=$(wc -l < duplicates)" >> "$QUORATE_OUTPUT"
      { echo "table<<END"; cat duplicates; echo END; } >> "$QUORATE_OUTPUT"

  - id: edges
    name: Who depends on whom
    needs: packages
    env: {PACKAGES: "${{ tasks.packages.outputs.table }}"}
    run: |
      # The lockfile names a dependency as briefly as it can: `name`, `name version` or
      # `name version (source)`. Here it becomes two numbers: who, and on whom.
      awk -F'"' '
        NR == FNR      { split($0, p, " "); number[p[2], p[3]] = p[1]; only[p[2]] = p[1]; next }
        /^\[/          { inside = $0 == "[[package]]" }
        !inside        { next }
        /^name = "/    { name = $2 }
        /^version = "/ { from = number[name, $2] }
        /^ "/          { to = split($2, d, " ") > 1 ? number[d[1], d[2]] : only[d[1]]
                         if (!to) { print "no such package: " $2 > "/dev/stderr"; exit 1 }
                         print from, to }
      ' <(echo "$PACKAGES") "$LOCKFILE" > edges
      [ -s edges ] || { echo "no dependencies, no graph to measure" >&2; exit 1; }
      echo "count=$(wc -l < edges)" | tee -a "$QUORATE_OUTPUT"
      { echo "table<<END"; cat edges; echo END; } >> "$QUORATE_OUTPUT"

  - id: depth
    name: The longest chain
    needs: [packages, edges]
    env:
      PACKAGES: ${{ tasks.packages.outputs.table }}
      EDGES: ${{ tasks.edges.outputs.table }}
    run: |
      awk '
        function height(at,    i, below, best) {
          if (at in heights) return heights[at]
          if (at in entered) { print "a cycle through " label[at] > "/dev/stderr"; exit 1 }
          entered[at] = 1
          for (i = 1; i <= out[at]; i++) {
            below = height(to[at, i])
            if (below > best) { best = below; next_of[at] = to[at, i] }
          }
          return heights[at] = best + 1
        }
        NR == FNR { label[$1] = $2 " " $3; count = $1; next }
                  { to[$1, ++out[$1]] = $2 }
        END {
          for (id = 1; id <= count; id++) if (height(id) > heights[top]) top = id
          for (id = top; id; id = next_of[id]) print label[id]
        }
      ' <(echo "$PACKAGES") <(echo "$EDGES") | tee chain
      echo "depth=$(wc -l < chain)" >> "$QUORATE_OUTPUT"
      { echo "chain<<END"; cat chain; echo END; } >> "$QUORATE_OUTPUT"

  - id: direct
    name: Direct dependants of each crate
    needs: edges
    env: {EDGES: "${{ tasks.edges.outputs.table }}"}
    run: |
      echo "$EDGES" | cut -d' ' -f2 | sort | uniq -c | awk '{ print $2, $1 }' > direct
      { echo "table<<END"; cat direct; echo END; } >> "$QUORATE_OUTPUT"

  - id: ends
    name: Roots and leaves of the graph
    needs: [packages, edges]
    env:
      PACKAGES: ${{ tasks.packages.outputs.table }}
      EDGES: ${{ tasks.edges.outputs.table }}
    run: |
      echo "$PACKAGES" | cut -d' ' -f1 | sort > all
      echo "$EDGES" | cut -d' ' -f1 | sort -u > depending
      echo "$EDGES" | cut -d' ' -f2 | sort -u > depended_on
      echo "roots=$(comm -23 all depended_on | wc -l)" | tee -a "$QUORATE_OUTPUT"
      echo "leaves=$(comm -23 all depending | wc -l)" | tee -a "$QUORATE_OUTPUT"

  - id: transitive
    name: All dependants of each crate
    needs: edges
    env: {EDGES: "${{ tasks.edges.outputs.table }}"}
    run: |
      echo "$EDGES" | awk '
        { from[$2, ++in_of[$2]] = $1 }
        END {
          for (id in in_of) {
            split("", seen); stack[depth = 1] = id; seen[id] = 1; reached = 0
            while (depth > 0) {
              at = stack[depth--]
              for (i = 1; i <= in_of[at]; i++) {
                before = from[at, i]
                if (!(before in seen)) { seen[before] = 1; reached++; stack[++depth] = before }
              }
            }
            print id, reached
          }
        }
      ' | sort -k2,2nr -k1,1n > transitive
      echo "first=$(sed -n '1s/ .*//p' transitive)" | tee -a "$QUORATE_OUTPUT"
      { echo "table<<END"; cat transitive; echo END; } >> "$QUORATE_OUTPUT"

  - id: report
    name: Join the findings into Markdown
    needs: [packages, sources, duplicates, edges, depth, direct, ends, transitive]
    env:
      PACKAGES: ${{ tasks.packages.outputs.table }}
      PACKAGE_COUNT: ${{ tasks.packages.outputs.count }}
      EDGE_COUNT: ${{ tasks.edges.outputs.count }}
      SOURCES: ${{ tasks.sources.outputs.table }}
      DUPLICATES: ${{ tasks.duplicates.outputs.table }}
      DUPLICATE_COUNT: ${{ tasks.duplicates.outputs.count }}
      DEPTH: ${{ tasks.depth.outputs.depth }}
      CHAIN: ${{ tasks.depth.outputs.chain }}
      ROOTS: ${{ tasks.ends.outputs.roots }}
      LEAVES: ${{ tasks.ends.outputs.leaves }}
      DIRECT: ${{ tasks.direct.outputs.table }}
      TRANSITIVE: ${{ tasks.transitive.outputs.table }}
    run: |
      {
        printf '# Crates\n\n| what | how many |\n|---|---:|\n'
        echo "| packages | $PACKAGE_COUNT |"
        echo "| dependencies between them | $EDGE_COUNT |"
        echo "| packages that no other needs | $ROOTS |"
        echo "| packages that need no other | $LEAVES |"
        echo "| crates in several versions | $DUPLICATE_COUNT |"
        echo "| packages in the longest chain | $DEPTH |"
        printf '\n## By source\n\n| packages | source |\n|---:|---|\n'
        echo "$SOURCES" | sed 's/^\([0-9]*\) \(.*\)/| \1 | \2 |/'
        printf '\n## Most depended-on\n\n| package | direct | all |\n|---|---:|---:|\n'
        join <(echo "$PACKAGES" | sort) <(echo "$DIRECT" | sort) |
          join - <(echo "$TRANSITIVE" | sort) |
          sort -k5,5nr -k4,4nr -k1,1n | sed -n '1,10p' |
          awk '{ print "| " $2 " " $3 " | " $4 " | " $5 " |" }'
        printf '\n## In several versions\n\n| crate | versions |\n|---|---|\n'
        echo "$DUPLICATES" | sed -n 's/^\([^ ]*\) \(.*\)/| \1 | \2 |/p'
        printf '\n## The longest chain\n\n'
        echo "$CHAIN" | sed 's/^/1. /'
      } | tee report.md
      { echo "markdown<<END"; cat report.md; echo END; } >> "$QUORATE_OUTPUT"

  # From here on nothing is believed: the same numbers once more, in other ways.
  - id: recount
    name: Count again, without awk
    needs: lockfile
    run: |
      sed -n '/^\[\[package\]\]$/,/^$/p' "$LOCKFILE" > blocks
      index=https://github.com/rust-lang/crates.io-index
      {
        echo "packages=$(grep -c '^name = ' blocks)"
        echo "duplicates=$(grep '^name = ' blocks | sort | uniq -d | wc -l)"
        echo "edges=$(grep -c '^ "' blocks)"
        echo "crates_io=$(grep -c "^source = \"registry+$index\"\$" blocks)"
      } | tee -a "$QUORATE_OUTPUT"

  - id: layers
    name: Measure the depth again, layer by layer
    needs: [packages, edges]
    env:
      PACKAGES: ${{ tasks.packages.outputs.table }}
      EDGES: ${{ tasks.edges.outputs.table }}
    run: |
      # Take away all packages that need no other, again and again: the longest chain is as
      # long as there are rounds.
      echo "$PACKAGES" | cut -d' ' -f1 | sort > left
      echo "$EDGES" | sort -k2,2 > edges
      rounds=0
      while [ -s left ]; do
        cut -d' ' -f1 edges | sort -u > above
        comm -23 left above > layer
        [ -s layer ] || { echo "the rest is a cycle" >&2; exit 1; }
        rounds=$((rounds + 1))
        echo "layer $rounds: $(wc -l < layer) packages"
        join -1 2 -v 1 -o 1.1,1.2 edges layer > edges_left
        mv edges_left edges
        mv above left
      done
      echo "depth=$rounds" >> "$QUORATE_OUTPUT"

  - id: reach
    name: Find the dependants of the first crate again
    needs: [edges, transitive]
    env:
      EDGES: ${{ tasks.edges.outputs.table }}
      FIRST: ${{ tasks.transitive.outputs.first }}
    run: |
      echo "$EDGES" | sort -k2,2 > edges
      echo "$FIRST" > seen
      cp seen new
      while [ -s new ]; do
        join -1 2 -o 1.1 edges new | sort -u | comm -23 - seen > newer
        sort -m seen newer > both
        mv both seen
        mv newer new
      done
      echo "all=$(($(wc -l < seen) - 1))" | tee -a "$QUORATE_OUTPUT"

  - id: verify
    name: Does the report say the same
    needs: [report, recount, layers, reach, unchanged]
    env:
      REPORT: ${{ tasks.report.outputs.markdown }}
      PACKAGES: ${{ tasks.recount.outputs.packages }}
      EDGES: ${{ tasks.recount.outputs.edges }}
      DUPLICATES: ${{ tasks.recount.outputs.duplicates }}
      CRATES_IO: ${{ tasks.recount.outputs.crates_io }}
      DEPTH: ${{ tasks.layers.outputs.depth }}
      REACH: ${{ tasks.reach.outputs.all }}
    run: |
      says() { # what, the number in the report, the number found again
        [ "$2" = "$3" ] || { echo "$1: '$2' in the report, '$3' found again" >&2; exit 1; }
        echo "$1: $2, twice"
      }
      cell() { echo "$REPORT" | sed -n "s/^| $1 | \([0-9]*\) |\$/\1/p"; }
      section() { echo "$REPORT" | sed -n "/^## $1\$/,/^## /p"; }
      of_crates_io=$(section 'By source' | sed -n 's/^| \([0-9]*\) | crates.io |$/\1/p')
      of_all=$(section 'By source' | awk '/^\| [0-9]/ { sum += $2 } END { print sum }')
      links=$(section 'The longest chain' | grep -c '^1\. ')
      reached=$(section 'Most depended-on' | awk '/[0-9] \|$/ { print $(NF - 1); exit }')
      says "packages" "$(cell packages)" "$PACKAGES"
      says "packages of all sources" "$of_all" "$PACKAGES"
      says "packages of crates.io" "${of_crates_io:-0}" "$CRATES_IO"
      says "dependencies" "$(cell 'dependencies between them')" "$EDGES"
      says "crates in several versions" "$(cell 'crates in several versions')" "$DUPLICATES"
      says "the longest chain" "$(cell 'packages in the longest chain')" "$DEPTH"
      says "links of that chain" "$links" "$DEPTH"
      says "dependants of the first crate" "$reached" "$REACH"

  - id: publish
    name: Keep the report with the run
    needs: [report, verify]
    env: {REPORT: "${{ tasks.report.outputs.markdown }}"}
    artifacts: [report.md]
    run: echo "$REPORT" | tee report.md

outputs:
  packages: ${{ tasks.packages.outputs.count }}
  duplicates: ${{ tasks.duplicates.outputs.count }}
  depth: ${{ tasks.depth.outputs.depth }}
