#!/usr/bin/env bash
# Finds the longest dependency chain.
set -euo pipefail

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
' packages acyclic | tee chain
echo "depth=$(wc -l < chain)" >> "$QUORATE_OUTPUT"
