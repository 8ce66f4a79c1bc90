# shellcheck shell=bash
# The table at the end of a long run. Each row is a file under target/results, so that it outlives the run.

TABLE=

# Prints the commit, with a plus sign if the files differ from it.
current_commit() {
    local commit changes
    commit=$(git -C "$ROOT" rev-parse --short=10 HEAD 2>/dev/null) || { echo none && return; }
    changes=$(git -C "$ROOT" status --porcelain)
    echo "$commit${changes:++}"
}

# resume_table NAME ROWS: keeps the results of earlier runs.
resume_table() {
    TABLE=$ROOT/target/results/$1 ROWS=$2
    mkdir -p "$TABLE"
}

# new_table NAME ROWS
new_table() {
    local row
    resume_table "$@"
    for row in $ROWS; do rm -f "$TABLE/$row"; done
}

# begin_row NAME
begin_row() {
    ROW=$1 ROW_BEGAN=$SECONDS ROW_COMMIT=$(current_commit)
    say $'\n'"==== $ROW"
    echo "unfinished - $ROW_COMMIT" >"$TABLE/$ROW"
}

# as_minutes SECONDS
as_minutes() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }

# end_row RESULT
end_row() {
    [ "$ROW_COMMIT" = "$(current_commit)" ] || ROW_COMMIT=${ROW_COMMIT%+}+
    echo "$1 $(as_minutes $((SECONDS - ROW_BEGAN))) $ROW_COMMIT" >"$TABLE/$ROW"
}

# run_row NAME COMMAND...: a function ends at its first failure, as it would not in a condition.
run_row() {
    local status
    begin_row "$1"
    set +e
    (
        set -e
        "${@:2}"
    ) </dev/null
    status=$?
    set -e
    if [ $status = 0 ]; then end_row passed; else end_row FAILED; fi
}

# has_passed ROW
has_passed() { grep -qs '^passed ' "$TABLE/$1"; }

# Fails unless every row has passed. The sum of the rows differs from the time of this run if rows have run side by side,
# or in an earlier run.
print_table() {
    local row result took commit sum=0 status=0
    printf '\n%-18s %-11s %8s  %s\n' part result duration commit
    for row in $ROWS; do
        result="not run" took=- commit=-
        if [ -s "$TABLE/$row" ]; then read -r result took commit <"$TABLE/$row"; fi
        printf '%-18s %-11s %8s  %s\n' "$row" "$result" "$took" "$commit"
        [ "$took" = - ] || sum=$((sum + ${took%:*} * 60 + 10#${took#*:}))
        has_passed "$row" || status=1
    done
    printf '%-30s %8s\n' "sum of the rows" "$(as_minutes $sum)" "this run" "$(as_minutes $SECONDS)"
    return $status
}
