#!/bin/sh
# Usage: xtask/size.sh REVISION...
# Counts the published crates' lines of Rust and their named `Duration` constants, without comments, blank lines and tests.
set -eu
cd "$(dirname "$0")/.."
for revision in "$@"; do
    git grep -e '' "$revision" -- 'coordinator-*/src/*.rs' ':!*tests.rs' ':!*/tests/*' ':!*/properties.rs' | awk -F: -v revision="$revision" '
        $2 != file { file = $2; in_tests = 0 }
        { sub(/^[^:]*:[^:]*:/, "") }
        /^mod tests \{/ { in_tests = 1 }
        in_tests || /^ *(\/\/|$)/ || /^#\[cfg\(test\)\]/ { next }
        { lines++ }
        /const [A-Z0-9_]+: Duration/ { constants++ }
        END { print revision ": " lines " lines, " constants " timing constants" }'
done
