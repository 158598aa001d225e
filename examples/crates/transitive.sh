#!/usr/bin/env bash
# Counts all dependants of each package.
set -euo pipefail

awk '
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
' edges | sort -k2,2nr -k1,1n > transitive
echo "first=$(sed -n '1s/ .*//p' transitive)" | tee -a "$QUORATE_OUTPUT"
