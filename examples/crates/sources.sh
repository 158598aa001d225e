#!/usr/bin/env bash
# Counts the packages of each source.
set -euo pipefail

awk -F'"' '
  /^\[/         { if (name) print source; name = "" }
  /^name = "/   { name = $2; source = "this workspace" }
  /^source = "/ { source = $2 }
  END           { if (name) print source }
' Cargo.lock |
  sed -e 's|^registry+https://github.com/rust-lang/crates.io-index$|crates.io|' \
      -e 's|^[a-z]*+||' -e 's|[?#].*||' |
  sort | uniq -c | sort -k1,1nr -k2 | sed 's/^ *//' | tee sources
