#!/usr/bin/env bash
# Numbers the packages of Cargo.lock.
set -euo pipefail

awk -F'"' '
  /^\[/          { inside = $0 == "[[package]]" }
  !inside        { next }
  /^name = "/    { name = $2 }
  /^version = "/ { print ++id, name, $2 }
' Cargo.lock > packages
if [ -n "$(cut -d' ' -f2- packages | sort | uniq -d)" ]; then
  echo "a package comes from two sources in the same version" >&2; exit 1
fi
echo "count=$(wc -l < packages)" | tee -a "$QUORATE_OUTPUT"
