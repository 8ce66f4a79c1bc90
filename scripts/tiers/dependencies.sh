# shellcheck shell=bash
# What scripts/lowest and scripts/highest share: the tests on other versions of the dependencies than Cargo.lock has.

# enter_tree NAME: goes to target/NAME, which has links to the checkout's files, but a manifest and a lock file of its own.
enter_tree() {
    local tree=$ROOT/target/$1 path
    enter_workspace
    mkdir -p "$tree"
    for path in "$ROOT"/*; do
        case ${path##*/} in
            target) ;;
            Cargo.toml | Cargo.lock) cp "$path" "$tree" ;;
            *) ln -sfn "$path" "$tree/${path##*/}" ;;
        esac
    done
    cd "$tree" || exit
    export CARGO_TARGET_DIR=$tree/target CARGO_INCREMENTAL=0
}

# test_tree TLS_FILTER: runs the tests that exercise the dependencies, and those of TLS that the filter selects.
test_tree() {
    local status=0
    QUORUMLOCK_SERVER=$(find_server) || exit 1
    QUORUMLOCK_POSTGRES_BIN=$(find_postgres) || die "PostgreSQL is not installed"
    find_zookeeper || die "ZooKeeper is not installed"
    export QUORUMLOCK_SERVER QUORUMLOCK_POSTGRES_BIN
    compile test --all-features --no-run --test api --test servers || exit 1
    "$CARGO" test --all-features --test api || status=1
    "$CARGO" test --all-features --test servers -- contract::redis_five:: contract::on_ "$1" ::fence:: \
        process::forked:: process::no_runtime:: || status=1
    return $status
}
