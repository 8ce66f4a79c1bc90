# shellcheck shell=bash
# The files on which each row of scripts/release-check depends. A result holds for all commits that agree in them.

# The pages that get their figures at the end of a release, as a pattern for their paths. The README is one too.
FIGURES='CHANGELOG\.md|docs/(performance\.md|plots/.*|internals/.*)|(benches|\.github)/.*\.md'

# ignored_by ROW: prints a pattern for the paths that cannot change its result. A new folder thus counts for all rows.
# A file that only has to compile for a row is left to the suite, which builds all tests.
ignored_by() {
    local pages='docs/.*|.*\.md' tests='crates/cli/tests|tests/(api|docker|fuzz|logs|metrics|planted|released|repo|servers|sim)'
    local unused='benches|tests/(docker|fuzz|logs|metrics|planted|repo)'
    case $1 in
        # No path matches this.
        manual) echo '/' ;;
        # Many tests read the manual. The row "manual" repeats those that read these pages.
        suite) echo "README\\.md|$FIGURES" ;;
        readme) echo "$FIGURES|(benches|$tests)/.*" ;;
        demo | compose | systems | docs) echo "$pages|(benches|$tests)/.*" ;;
        scorecard | scorecard-tests) echo "$pages|(examples|$tests)/.*" ;;
        swarm | simulation) echo "$pages|($unused|crates/cli/(src|tests)|tests/(api|released|servers))/.*" ;;
        contract-long | traffic | failovers) echo "$pages|($unused|crates/cli/(src|tests)|tests/(api|released|sim))/.*" ;;
        lowest | highest | races) echo "$pages|($unused|tests/(released|sim))/.*" ;;
        released) echo "$pages|($unused|crates/cli/tests|tests/(api|servers|sim))/.*" ;;
        short) echo "$pages|($unused|tests/(api|released))/.*" ;;
        *) echo "$pages" ;;
    esac
}

# scripts_of_others ROW: prints a pattern for the scripts that serve only other rows. The suite checks all scripts.
scripts_of_others() {
    case $1 in
        suite | manual) echo '/' ;;
        *) printf '%s\n' scripts/{lowest,highest,tiers/{short,inputs}.sh} | grep -vE "/$1(\.sh)?\$" | paste -sd '|' ;;
    esac
}

# inputs_of ROW COMMIT: prints a hash of the files on which the row depends.
inputs_of() {
    git -C "$ROOT" ls-tree -r "$2" | grep -vE $'\t'"($(ignored_by "$1")|$(scripts_of_others "$1"))\$" |
        git hash-object --stdin
}

# outdate ROW: its pass, if it has one, no longer counts.
outdate() {
    local took commit
    has_passed "$1" || return 0
    read -r _ took commit <"$TABLE/$1"
    echo "outdated $took $commit" >"$TABLE/$1"
}

# mark_outdated COMMIT: marks the rows of the table that have passed on other inputs than this commit's.
mark_outdated() {
    local row commit
    for row in $ROWS; do
        has_passed "$row" || continue
        read -r _ _ commit <"$TABLE/$row"
        # A run on changed files has a plus sign after its commit, and so has no inputs that could match.
        [ "$(inputs_of "$row" "$commit" 2>/dev/null)" = "$(inputs_of "$row" "$1")" ] || outdate "$row"
    done
}

# Prints a filterset for the tests that read the pages which the row "suite" ignores: the repository's own checks, and
# each module whose code names such a page, or computes a page's name.
tests_of_figures() {
    local page='(README|CHANGELOG|performance)\.md|internals/|docs/(plots|[{])'
    printf 'binary(repo)'
    (cd "$ROOT" && grep -rlE --include='*.rs' --exclude-dir={repo,target} "^ *([^/ ].*)?($page)" tests crates/cli/tests) |
        sort | sed -E -e 's,^(crates/cli/)?tests/,,; s,(/mod|/main)?\.rs$,/,; s,/,::,g' \
        -e 's,^([^:]*)::(.*), | binary(\1) \& test(/^\2/),' | tr -d '\n'
}
