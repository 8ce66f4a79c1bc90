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

# functions_in SCRIPT
functions_in() { sed -nE 's/^ *(function +([a-z_0-9]+)|([a-z_0-9]+) *\(\)).*/\2\3/p' "$1"; }

# redefine_nothing SCRIPT...: a function with a name from lib.sh would replace it for lib.sh's own calls, too.
redefine_nothing() {
    local script name status=0
    for script in "$@"; do
        [ "$script" != scripts/lib.sh ] || continue
        for name in $(functions_in "$script" | grep -xF "$(functions_in scripts/lib.sh)"); do
            say "$script redefines $name of scripts/lib.sh"
            status=1
        done
    done
    return $status
}

# The checks that compile nothing.
text_checks() {
    local name scripts=()
    for name in .ci/* benches/{setup,*/run} scripts/* scripts/tiers/* tests/docker/*.sh; do
        [ ! -f "$name" ] || scripts+=("$name")
    done
    step_with rustfmt "format" "$CARGO" fmt --all --check
    # Cargo cannot read the benchmarks' manifest before the last release is unpacked.
    step_with rustfmt "format of the separate crates" find "${SEPARATE[@]}" -name target -prune -o -name '*.rs' \
        -exec rustfmt --check --edition 2024 {} +
    # The versions are pinned, because a newer linter or an older Python would judge the same files differently.
    if find_python_package ruff==0.17.9 && find_python_package mypy==2.5.0; then
        step "Python lints" lint_python ruff check --no-cache --target-version py311
        step "Python types" lint_python mypy --strict --python-version 3.11 --ignore-missing-imports --cache-dir=target/mypy
    else
        without "the Python lints (pip could not install ruff and mypy)"
    fi
    find_program shellcheck shellcheck || brew_install shellcheck || true
    step_with shellcheck "scripts" shellcheck -x "${scripts[@]}"
    step "functions of scripts" redefine_nothing "${scripts[@]}"
    find_program promtool prometheus || true
    step_with promtool "alerts" promtool test rules docs/observability/alerts_test.yml
}

rust_lints() {
    step_with cargo-clippy "lints" compile clippy --workspace --exclude quorumlock-released-api --all-targets \
        --all-features -- -D warnings
}

separate_lints() {
    local crate
    step "last release" benches/setup release
    for crate in "${SEPARATE[@]}"; do
        step "lints of $crate" compile clippy --locked --manifest-path "$crate/Cargo.toml" --all-targets \
            --target-dir target/separate -- -D warnings
    done
}

# Advisories are left to the hosted CI, since they need the network.
dependency_checks() {
    PATH=$PATH:$TOOLS/conda/cargo-deny/bin
    command -v cargo-deny >/dev/null || find_conda cargo-deny >/dev/null || true
    step_with cargo-deny "dependencies" cargo-deny check --hide-inclusion-graph licenses bans sources
}
