# shellcheck shell=bash
# The steps of a test run, and the report at its end.

FAILED=
LEFT_OUT=
# The step that is running. It is empty once the run has got to its end.
CURRENT=preparation
TICKER=

# now_at STEP: outside a terminal, where cargo and nextest show no progress bar, it names the step twice a minute.
now_at() {
    [ -z "$TICKER" ] || kill -KILL "$TICKER" 2>/dev/null || true
    CURRENT=$1 TICKER=
    [ -n "$1" ] && [ ! -t 2 ] || return 0
    while { sleep 30 && kill -0 $$; } 2>/dev/null; do say " ($SECONDS s, still running: $1)"; done >/dev/null &
    TICKER=$!
    disown
}

# without WHAT: names something in the last line as left out.
without() { LEFT_OUT="${LEFT_OUT:+$LEFT_OUT, }$1"; }

# report TITLE: prints the last lines, and exits.
report() {
    local ending="$SECONDS s${LEFT_OUT:+, WITHOUT $LEFT_OUT}"
    # A signal leaves no status behind, so CURRENT tells whether the run got to its end.
    [ -z "$CURRENT" ] || FAILED+=$'\n'"  $CURRENT: the run ended here"
    now_at ""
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
