#!/usr/bin/env bash
# Lists the dependency edges as pairs of package numbers.
set -euo pipefail

# The lockfile names a dependency as `name`, `name version` or `name version (source)`.
# Convert each to two package numbers: the dependant and the dependency.
awk -F'"' '
  NR == FNR      { split($0, p, " "); number[p[2], p[3]] = p[1]; only[p[2]] = p[1]; next }
  /^\[/          { inside = $0 == "[[package]]" }
  !inside        { next }
  /^name = "/    { name = $2 }
  /^version = "/ { from = number[name, $2] }
  /^ "/          { to = split($2, d, " ") > 1 ? number[d[1], d[2]] : only[d[1]]
                   if (!to) { print "no such package: " $2 > "/dev/stderr"; exit 1 }
                   print from, to }
' packages Cargo.lock > edges
[ -s edges ] || { echo "no dependencies, no graph to measure" >&2; exit 1; }
echo "count=$(wc -l < edges)" | tee -a "$QUORATE_OUTPUT"

# Dev-dependencies may form cycles, and a cycle has no longest chain. `acyclic` leaves out each edge
# that closes one.
awk '
  function visit(at,    i) {
    if (at in entered) return
    entered[at] = on_path[at] = 1
    for (i = 1; i <= out[at]; i++) if (!on_path[to[at, i]]) { print at, to[at, i]; visit(to[at, i]) }
    on_path[at] = 0
  }
      { to[$1, ++out[$1]] = $2; order[NR] = $1 }
  END { for (line = 1; line <= NR; line++) visit(order[line]) }
' edges > acyclic
