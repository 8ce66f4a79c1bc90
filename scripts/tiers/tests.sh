# shellcheck shell=bash
# Builds the tests, finds what they need, and runs them with cargo-nextest.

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
    command -v git >/dev/null || leave_out "the test that needs git" patches_still_apply 'binary(repo)'
    if ! QUORUMLOCK_SERVER=$(find_server); then
        leave_out "all tests on servers ($(server_install_command))" . "$ON_SERVERS | binary(docker) | $UNIT_ON_SERVERS"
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
    grep -q SSL_CTX_new "$(behind_launcher "$QUORUMLOCK_SERVER")" ||
        leave_out "the tests that need a Redis with TLS" 'topology::tls|redis_with_native_tls'
    [[ $("$QUORUMLOCK_SERVER" --version) != *v=6.* ]] || leave_out "the test that needs Redis 7" error_statistics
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

# build TARGET_OPTION...: builds the test programs for run_tests. A failure ends the run.
build() {
    now_at build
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

doc_tests() {
    step "examples in the documentation" "$CARGO" test --doc --quiet --profile "$PROFILE" "${BUILD[@]}"
}
