#!/usr/bin/env bash
# Judges what the server is made of: .deny.toml has the rules, and a reason for each exception.
set -euo pipefail
cd "$(dirname "$0")/../.."
tests/lib/apache.sh deny
deny="${RINGKEEPER_CACHE:-$HOME/.cache/ringkeeper}/venv/bin/cargo-deny"

"$deny" --locked check bans licenses sources
passed=4 skipped=0
# The list of known faults is a repository of its own, which not every machine reaches.
if timeout 30 "$deny" --locked fetch db 2>/dev/null; then
    "$deny" --locked check advisories
    passed=5
else
    skipped=1
    echo "SKIPPED: advisories: https://github.com/rustsec/advisory-db cannot be reached from here"
fi

# Why .deny.toml lets an unsound crate in: glommio names it, and its code does not.
glommio=$(cargo metadata --locked --format-version 1 | python3 -c '
import json, os, sys
print(*(os.path.dirname(it["manifest_path"]) for it in json.load(sys.stdin)["packages"] if it["name"] == "glommio-ng"))')
if [ ! -d "$glommio/src" ] || grep -rnwE 'bitmaps|lockfree' "$glommio/src"; then
    echo "glommio calls a crate that is unsound: see the exceptions in .deny.toml" >&2
    exit 1
fi
echo "dependencies: $passed passed, 0 failed, $skipped skipped"
