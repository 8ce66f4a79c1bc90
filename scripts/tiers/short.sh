# shellcheck shell=bash
# The short run, which needs only Rust and a Redis server. It names whole modules, so that new tests join it.

# Prints a pattern for the tests that are marked for the standard tier. The short run builds with all features, and
# that build does not ignore them.
standard_tests() {
    find src crates tests -name target -prune -o -name '*.rs' -exec \
        sed -n '/support::tier(standard/,/fn /s/.*fn \([a-z0-9_]*\).*/::\1$/p' {} + | paste -sd '|' -
}

short_tier() {
    local standard threads=$WAITING
    standard=$(standard_tests)
    QUORUMLOCK_SERVER=$(find_server) || without "the tests on real nodes ($(server_install_command))"
    export QUORUMLOCK_SERVER
    # Debug data and incremental compilation would only lengthen the first build.
    export CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-none} CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
    build --lib --bins --test={sim,servers,cli}
    EXCEPT=$standard step "unit tests" run_in_process "$CORES" "--lib --bins" .
    doc_tests
    EXCEPT=$standard step "a sample of the simulation" run_in_process "$CORES" "--test sim" \
        ^{acquire,clocks,extend,fail_open::turns,fencing,outages,refusals::orders,release,rounds}:: ^exclusion::random_fault_simulation_violates
    [ -n "$QUORUMLOCK_SERVER" ] || return 0
    # Only Linux lets a test reserve the port of a node that is down.
    [ "$SYSTEM" = Linux ] || threads=1
    step "real nodes: the contract, faults and restarts" run_in_process "$threads" "--lib --test servers" \
        ::real_server:: ^contract::redis_five:: ^redis::nodes::{data_loss,faults,outages,restarts}::
    [ "$SYSTEM" = Linux ] || { without "the command on real nodes (its tests need Linux)" && return; }
    EXCEPT=pooler step "real nodes: the command" run_in_process "$threads" "--test cli" ^{exits,loss,once,operator,waiting}::
}

# Prints the number of tests that ran, and what the complete run adds.
short_summary() {
    awk '/^test result:/ { passed += $4; failed += $6 } END { printf "\n%d passed, %d failed\n", passed, failed }' "$OUTPUT"
    say "scripts/test --complete adds the linters, model checks, the whole simulation, more tests of the API, of Redis and"
    say "of the command, and the tests of PostgreSQL, etcd, ZooKeeper and TLS."
}
