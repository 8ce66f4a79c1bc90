# shellcheck shell=bash
# The checks that run no test.

# The crates outside the workspace, which keeps their dependencies out of its builds.
SEPARATE=(benches examples/services tests/fuzz)

# lint_python COMMAND...: runs it on each Python file but the peers' worker, which has no annotations.
lint_python() {
    local file status=0
    while read -r file; do
        "$@" "$file" || status=1
    done < <(find benches crates examples scripts tests -name target -prune -o -name '*.py' -print |
        grep -vx benches/peers/python/worker.py)
    return $status
}

# The checks that compile nothing.
text_checks() {
    local crate script scripts=(benches/setup .ci/run)
    for script in scripts/* scripts/tiers/*; do [ -d "$script" ] || scripts+=("$script"); done
    step "format" "$CARGO" fmt --all --check
    # Cargo cannot read the benchmarks' manifest before the last release is unpacked.
    for crate in "${SEPARATE[@]}"; do
        step "format of $crate" find "$crate" -name target -prune -o -name '*.rs' \
            -exec rustfmt --check --edition 2024 {} +
    done
    # People may go without a linter, and CI may not.
    find_linters shellcheck ruff mypy || [ -z "${CI:-}" ] || die "shellcheck, ruff and mypy must be installed"
    step_with ruff "Python lints" lint_python ruff check --no-cache
    step_with mypy "Python types" lint_python mypy --strict --ignore-missing-imports --cache-dir=target/mypy
    step_with shellcheck "scripts" shellcheck -x "${scripts[@]}"
    find_promtool || true
    step_with promtool "alerts" promtool test rules docs/observability/alerts_test.yml
}

rust_lints() {
    step "lints" compile clippy --workspace --exclude quorumlock-released-api --all-targets --all-features \
        -- -D warnings
}

separate_lints() {
    local crate
    step "last release" benches/setup release
    for crate in "${SEPARATE[@]}"; do
        step "lints of $crate" compile clippy --locked --manifest-path "$crate/Cargo.toml" --all-targets \
            --target-dir target/separate -- -D warnings
    done
}

# Each compiles the library once more, so on Linux they are left to the full tier and to jobs of the hosted CI.
other_builds() {
    # With an example the dependencies have the same features as for the lints, and are not checked again.
    RUSTDOCFLAGS="${RUSTDOCFLAGS:-} -D warnings" step "documentation" \
        compile doc --no-deps --all-features --lib --example shared_file
    step "bare build" compile check -p quorumlock-released-api
}

# Advisories are left to the hosted CI, since they need the network.
dependency_checks() {
    PATH=$PATH:$TOOLS/conda/cargo-deny/bin
    command -v cargo-deny >/dev/null || conda_install cargo-deny || true
    step_with cargo-deny "dependencies" cargo-deny check --hide-inclusion-graph licenses bans sources
}

# Clippy finds library items that are too new for rust-version, but not language rules. Only that compiler does.
oldest_rust() {
    local version dir
    version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
    if dir=$(find_rust "$version"); then
        step "Rust $version" env "PATH=$dir:$PATH" cargo check --locked --all-targets --all-features \
            --target-dir target/oldest
    else
        without "the build on Rust $version (rustup toolchain install $version)"
    fi
}

other_systems() {
    if find_cross_rust >/dev/null; then
        step "macOS and Windows" scripts/cross-check
    else
        without "the builds for macOS and Windows (rustup target add ${CROSS_TARGETS[*]})"
    fi
}
