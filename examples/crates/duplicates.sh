#!/usr/bin/env bash
# Lists the crates that are present in several versions.
set -euo pipefail

sort -k2,2 -k3,3V packages | awk '
  $2 != name { if (count > 1) print name, versions; name = $2; count = 0; versions = "" }
             { count++; versions = versions (versions ? ", " : "") $3 }
  END        { if (count > 1) print name, versions }
' | tee duplicates
echo "count=$(wc -l < duplicates)" >> "$QUORATE_OUTPUT"
