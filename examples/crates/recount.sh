#!/usr/bin/env bash
# Counts packages and edges again, without awk.
set -euo pipefail

sed -n '/^\[\[package\]\]$/,/^$/p' Cargo.lock > blocks
index=https://github.com/rust-lang/crates.io-index
{
  echo "packages=$(grep -c '^name = ' blocks)"
  echo "duplicates=$(grep '^name = ' blocks | sort | uniq -d | wc -l)"
  echo "edges=$(grep -c '^ "' blocks)"
  echo "crates_io=$(grep -c "^source = \"registry+$index\"\$" blocks)"
} | tee -a "$QUORATE_OUTPUT"
