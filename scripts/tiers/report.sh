# shellcheck shell=bash
# The steps of a test run, and the report at its end.

FAILED=
LEFT_OUT=
# The step that is running. It is empty once the run has got to its end.
CURRENT=preparation

now_at() { CURRENT=$1; }

# without WHAT: names something in the last line as left out.
without() { LEFT_OUT="${LEFT_OUT:+$LEFT_OUT, }$1"; }

# report TITLE: prints the last lines, and exits.
report() {
    local ending="$SECONDS s${LEFT_OUT:+, WITHOUT $LEFT_OUT}"
    # A signal leaves no status behind, so CURRENT tells whether the run got to its end.
    [ -z "$CURRENT" ] || FAILED+=$'\n'"  $CURRENT: the run ended here"
    [ -z "${COMPLETE:-}" ] || [ -z "$LEFT_OUT" ] || FAILED+=$'\n'"  --complete allows nothing to be left out"
    [ -z "${TABLE:-}" ] || print_table || true
    [ -n "$FAILED" ] || { say "passed ($1) in $ending" && exit 0; }
    say $'\n'"Failures:$FAILED"
    say "FAILED ($1) after $ending"
    exit 1
}

# step TITLE COMMAND...: a failure is recorded, and the run goes on.
step() {
    local begin=$SECONDS outcome=
    now_at "$1"
    say $'\n'"== $1"
    if ! "${@:2}" </dev/null; then
        outcome="FAILED after "
        FAILED+=$'\n'"  $1"
    fi
    say "-- $1: $outcome$((SECONDS - begin)) s"
}

# step_with PROGRAM TITLE COMMAND...: left out where the program is missing. rustup has a stub even for a
# component that is not installed, so the program must run.
step_with() {
    if "$1" --version >/dev/null 2>&1; then step "${@:2}"; else without "$2 ($1 is not installed)"; fi
}
