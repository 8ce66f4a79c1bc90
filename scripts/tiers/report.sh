# shellcheck shell=bash
# The steps of a test run, and the report at its end.

# Holds the lists `failed` and `skipped`. They are files, because background steps and tests add to them.
REPORT=
# The step that is running. It is empty once the run has got to its end.
CURRENT=preparation
BACKGROUND=

# open_report TITLE
open_report() {
    TITLE=$1
    REPORT=$(mktemp -d)
    export QUORUMLOCK_SKIPPED=$REPORT/skipped
    touch "$REPORT/failed" "$QUORUMLOCK_SKIPPED"
    trap finish EXIT
}

now_at() { CURRENT=$1; }

# without WHAT: names something in the last line as left out.
without() { echo "$1" >>"$QUORUMLOCK_SKIPPED"; }

finish() {
    local status=$? skipped left_out=
    if [ -n "$BACKGROUND" ]; then kill -- "-$BACKGROUND" 2>/dev/null || true; fi
    while read -r skipped; do left_out="$left_out $skipped,"; done < <(sort -u "$QUORUMLOCK_SKIPPED")
    left_out=${left_out:+, WITHOUT${left_out%,}}
    # A signal leaves no status behind, so CURRENT tells whether the run got to its end.
    if [ -n "$CURRENT" ]; then echo "$CURRENT: the run ended here" >>"$REPORT/failed"; fi
    if [ -s "$REPORT/failed" ]; then
        say ""
        say "Failures:"
        sed 's/^/  /' "$REPORT/failed" >&2
        say "FAILED ($TITLE) after $SECONDS s$left_out"
        status=1
    else
        say "passed ($TITLE) in $SECONDS s$left_out"
    fi
    rm -rf "$REPORT"
    exit "$status"
}

# in_background COMMAND...: in a process group of its own, so that it can be ended with all that it has started.
in_background() {
    set -m
    "$@" </dev/null >/dev/null &
    BACKGROUND=$!
    set +m
}

await_background() {
    local status=0
    wait "$BACKGROUND" || status=$?
    BACKGROUND=
    return $status
}

# failures_in LOG: the tests that failed or took too long, followed by their program.
failures_in() {
    sed -n -e 's/^test \(.*\) \.\.\. FAILED$/    \1/p' -e 's/^TIME LIMIT/    &/p' -e 's/^No test matches/    &/p' \
        -e 's/^Program failed:/  in/p' "$1"
}

# step TITLE COMMAND...: a failure is recorded, and the run goes on.
step() {
    now_at "$1"
    shift
    local begin=$SECONDS log outcome=
    log=$(mktemp "$REPORT/log.XXXXXX")
    say ""
    say "== $CURRENT"
    if ! "$@" </dev/null 2>&1 | tee "$log"; then
        outcome="FAILED after "
        { echo "$CURRENT" && failures_in "$log"; } >>"$REPORT/failed"
    fi
    say "-- $CURRENT: $outcome$((SECONDS - begin)) s"
}

# step_with PROGRAM TITLE COMMAND...: left out where the program is missing.
step_with() {
    if command -v "$1" >/dev/null; then step "${@:2}"; else without "$2 ($1 is not installed)"; fi
}

# in_one_piece COMMAND...: holds its output back until it ends, so that it does not mix with that of other steps.
in_one_piece() {
    local output status=0
    output=$("$@" 2>&1) || status=$?
    say "$output"
    return $status
}
