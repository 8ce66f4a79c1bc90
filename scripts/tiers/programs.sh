# shellcheck shell=bash
# Builds the test programs, finds the servers that they need, and runs a selection of their tests.
#
# A selection is an extended regular expression for lines of the form `PROGRAM TEST`, such as `sim queue::NAME`. The
# unit tests of the library are the program `lib`, and those of the command `bin`. The programs run without cargo, so
# that they never wait for its lock on the target directory.

CORES=$(getconf _NPROCESSORS_ONLN)
# Options for each build.
BUILD=(--profile dev ${CI:+--locked})
FEATURES=(--all-features)
# The stores whose servers are missing.
MISSING=()
# The tests that never run: entry points of child processes, generators, and those of scripts/network. A missing tool
# adds to them.
EXCLUDED='(::| )(child_process|regenerate)_[^:]*$|^docker '
# The time limit of one test, in seconds.
TEST_LIMIT=300

# Finds or installs the servers of all stores, and leaves out the tests of those that cannot be had.
find_stores() {
    local store
    QUORUMLOCK_SERVER=$(find_server)
    export QUORUMLOCK_SERVER
    if QUORUMLOCK_POSTGRES_BIN=$(find_postgres); then export QUORUMLOCK_POSTGRES_BIN; else MISSING+=(postgres); fi
    if QUORUMLOCK_PGBOUNCER=$(find_pgbouncer); then
        export QUORUMLOCK_PGBOUNCER
    else
        EXCLUDED="$EXCLUDED|pooler"
        without "the tests through PgBouncer"
    fi
    find_zookeeper || MISSING+=(zookeeper)
    # The test that needs it says so where it is missing.
    find_faketime || true
    for store in ${MISSING[@]+"${MISSING[@]}"}; do
        without "the tests on $store"
        # The command always has all stores, so its tests are left out by name.
        FEATURES=(-p quorumlock --features "$(features_but "${MISSING[@]}")")
        EXCLUDED="$EXCLUDED|^(cli|released) .*$store"
    done
    say "$("$CARGO" --version); $QUORUMLOCK_SERVER; ${QUORUMLOCK_POSTGRES_BIN:-no PostgreSQL}"
}

# compile CARGO_ARGUMENT...: rustc allocates with jemalloc, and is faster on transparent huge pages. Redis reads the same
# variable, so this is only for commands that run no test.
compile() {
    if [ -d /sys/kernel/mm/transparent_hugepage ]; then
        MALLOC_CONF=${MALLOC_CONF-thp:always,metadata_thp:always} "$CARGO" "$@"
    else
        "$CARGO" "$@"
    fi
}

# cargo_build OPTION...: prints the name, the package directory and the path of each test program that it has built.
cargo_build() {
    compile test --no-run "${BUILD[@]}" --message-format json-render-diagnostics "$@" </dev/null | awk -v OFS='\t' '
        function field(key, text) {
            match($0, "\"" key "\":[[]?\"[^\"]*")
            text = substr($0, RSTART, RLENGTH)
            sub(/.*"/, "", text)
            return text
        }
        /"profile":[{][^}]*"test":true/ && /"executable":"/ {
            directory = field("manifest_path")
            sub(/.Cargo\.toml$/, "", directory)
            print field(field("kind") == "test" ? "name" : "kind"), directory, field("executable")
        }'
}

# build_tests TARGET_OPTION...: builds the programs for run_tests.
build_tests() {
    if [ "${#MISSING[@]}" -eq 0 ]; then
        cargo_build "${FEATURES[@]}" "$@"
    else
        cargo_build "${FEATURES[@]}" --tests && cargo_build -p quorumlock-cli --tests
    fi >>"$REPORT/programs"
}

# must_build TARGET_OPTION...: as build_tests, but a failure ends the run.
must_build() {
    local begin=$SECONDS
    now_at "build"
    build_tests "$@"
    say "-- build: $((SECONDS - begin)) s"
}

# Spares the tests of the example programs a call of cargo.
build_examples() {
    compile build "${BUILD[@]}" "${FEATURES[@]}" --examples </dev/null
    export QUORUMLOCK_EXAMPLES_BUILT=1
}

# run_tests SELECTION EXCEPTIONS [HARNESS_OPTION...]: fails if a test fails, or if none is selected.
run_tests() {
    local name directory program listed tests found='' status=0
    while IFS=$'\t' read -r name directory program; do
        listed=$("$program" --list --format terse </dev/null) || status=1
        tests=$(sed -n "s/\(.*\): test$/$name \1/p" <<<"$listed" | grep -E "$1" | grep -Ev "$EXCLUDED${2:+|$2}" |
            cut -d ' ' -f 2) || continue
        found=yes
        echo "Program: $name"
        # Tests on real servers wait more than they compute. Names of tests have no spaces.
        # shellcheck disable=SC2086
        (cd "$directory" && RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((2 * CORES))} \
            "$ROOT/scripts/time-limit" "$TEST_LIMIT" "$program" "${@:3}" --exact $tests </dev/null) ||
            { echo "Program failed: $name, with status $?" && status=1; }
    done < <(sort -u "$REPORT/programs")
    [ -n "$found" ] || { echo "No test matches $1" && status=1; }
    return $status
}

doc_tests() {
    # The limit includes their build.
    step "examples in the documentation" scripts/time-limit 1200 "$CARGO" test --doc "${BUILD[@]}" "${FEATURES[@]}"
}
