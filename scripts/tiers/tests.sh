# shellcheck shell=bash
# Builds the tests, finds what they need, and runs them.

# Cargo's profile, its other options, and the targets of the last build.
PROFILE=dev
BUILD=(--all-features ${CI:+--locked})
TARGETS=()
# The tests that cannot run on this machine. A test that this filter misses fails, and names what it lacks.
MISSING='none()'

ON_SERVERS='binary(/^(servers|logs|cli|released)$/)'
UNIT_ON_SERVERS='test(/real_server::|etcd::locks::tests::|nodes::socket_write/)'

# leave_out WHAT PATTERN [FILTERSET]: leaves out the tests on servers, or in that set, whose names match.
leave_out() {
    without "$1"
    MISSING="$MISSING | (${3:-$ON_SERVERS}) & test(/$2/)"
}

# Finds or installs the servers and tools of the tests.
find_requirements() {
    command -v git >/dev/null || leave_out "the tests that need git" 'patches_still_apply|release_check' 'binary(repo)'
    # Most tests on servers need Linux: its /proc, its namespaces, and its way to reserve a port.
    if ! QUORUMLOCK_SERVER=$([ "$SYSTEM" = Linux ] && find_server); then
        leave_out "all tests on servers (they need Linux and Redis)" . "$ON_SERVERS | binary(docker) | $UNIT_ON_SERVERS"
        return
    fi
    QUORUMLOCK_POSTGRES_BIN=$(find_postgres) ||
        leave_out "the tests on PostgreSQL" 'postgres|pooler|psql|sqlx|seat_booking|node_churn|^tls::[^:]*$'
    QUORUMLOCK_PGBOUNCER=$(find_pgbouncer) || leave_out "the tests through PgBouncer" pooler
    export QUORUMLOCK_SERVER QUORUMLOCK_POSTGRES_BIN QUORUMLOCK_PGBOUNCER
    find_zookeeper || leave_out "the tests on ZooKeeper" zookeeper
    TEST_FAKETIME=$(find_faketime) || leave_out "the test that needs libfaketime" despite_clock_skew
    export TEST_FAKETIME
    unshare --map-root-user --net --pid --fork --mount-proc true 2>/dev/null ||
        leave_out "the tests that need user namespaces" 'contract::addresses|silent_dns|moved_name|as_pid_1|in_a_container'
    check_server
    say "$("$CARGO" --version); $QUORUMLOCK_SERVER; ${QUORUMLOCK_POSTGRES_BIN:-no PostgreSQL}"
}

# Leaves out the tests for which $QUORUMLOCK_SERVER lacks a feature.
check_server() {
    has_tls "$QUORUMLOCK_SERVER" ||
        leave_out "the tests that need a Redis with TLS" 'topology::tls|redis_with_native_tls'
    [[ $("$QUORUMLOCK_SERVER" --version) != *v=6.* ]] || leave_out "the test that needs Redis 7" error_statistics
}

# build TARGET_OPTION...: builds the test programs for run_tests. A failure ends the run.
build() {
    now_at "the build"
    say "Building the tests; the first time takes a few minutes."
    TARGETS=("$@")
    compile test --no-run --profile "$PROFILE" "${BUILD[@]}" "$@"
}

# Spares the tests of the example programs a call of cargo.
build_examples() {
    compile build --profile "$PROFILE" "${BUILD[@]}" --examples
    export QUORUMLOCK_EXAMPLES_BUILT=1
}

# run_tests THREADS FILTERSET [NEXTEST_OPTION...]: fails if a test fails, or if none is selected.
run_tests() {
    local threads=${RUST_TEST_THREADS:-$1}
    env -u RUST_TEST_THREADS "$CARGO" nextest run --cargo-profile "$PROFILE" "${BUILD[@]}" "${TARGETS[@]}" \
        --test-threads "$threads" --filterset "($2) - ($MISSING)" "${@:3}"
}

# cargo_test ARGUMENT...
cargo_test() { "$CARGO" test --quiet --no-fail-fast --profile "$PROFILE" "${BUILD[@]}" "$@" | tee -a "$OUTPUT"; }

# run_in_process THREADS TARGET_OPTIONS PATTERN...: runs the tests whose names match a pattern and not $EXCEPT, without
# nextest, in one process for each program. Fails if a test fails, or if a pattern selects none.
# shellcheck disable=SC2086 # The options and the names are lists of words.
run_in_process() {
    local all ignored pattern names='' limit="target.'cfg(unix)'.runner = 'timeout --foreground 15m'"
    ignored=$(cargo_test $2 -- --list --ignored) || return
    all=$(cargo_test $2 -- --list | grep -vxF "${ignored:-none}" | sed -n 's/: test$//p') || return
    for pattern in "${@:3}"; do
        names+=" $(grep -E "$pattern" <<<"$all" | grep -vE "${EXCEPT:-^$}")" || { say "No test matches $pattern" && return 1; }
    done
    # Rust's own test runner has no time limit, and not every system has GNU's timeout.
    timeout --foreground 10 true 2>/dev/null || limit=
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-$1} cargo_test ${limit:+"--config=$limit"} $2 -- --exact $names
}

doc_tests() { step "examples in the documentation" cargo_test --doc; }
