//! The scripts' installer and their selection of tests, with shell functions in place of package tools and Cargo.

use std::process::Command;

/// The README's two commands may run in two terminals, and they share apt's lists.
#[test]
fn simultaneous_scripts_install_in_turn_and_once() {
    let script = r#"
        . scripts/lib.sh
        TOOLS=$(mktemp -d) && UNPACKED=$TOOLS/debian || exit
        trap 'rm -r "$TOOLS"' EXIT
        apt-get() {
            echo begin >>"$TOOLS/log"
            sleep 0.1
            echo end >>"$TOOLS/log"
        }
        dpkg-deb() { mkdir -p "$3"; }
        for name in first second first; do unpack $name package && echo unpacked & done
        wait
        cat "$TOOLS/log"
    "#;
    // Each of the two names needs an update and a download.
    assert_prints(
        script,
        &("unpacked\n".repeat(3) + &"begin\nend\n".repeat(4)),
    );
}

#[test]
fn simultaneous_scripts_install_their_tools_once() {
    let script = r#"
        . scripts/lib.sh
        TOOLS=$(mktemp -d) || exit
        trap 'rm -r "$TOOLS"' EXIT
        install() { echo "$1" >>"$TOOLS/log" && sleep 0.1 && mkdir -p "$2"; }
        python3() { [ "$3" = --version ] || install ruff "$TOOLS/python/ruff.new"; }
        cargo() { if [ "$1" = install ]; then install nextest "$TOOLS/nextest"; else [ -d "$TOOLS/nextest" ]; fi; }
        micromamba() { false; }
        for _ in 1 2; do find_python_package ruff && CARGO=cargo find_nextest && echo found & done
        wait
        cat "$TOOLS/log"
    "#;
    assert_prints(script, "found\nfound\nruff\nnextest\n");
}

#[test]
fn root_is_found_despite_cdpath() {
    let script = r#"export CDPATH=. && . scripts/lib.sh && [ "$ROOT" -ef . ] && echo found"#;
    assert_prints(script, "found\n");
}

/// A module that was renamed, or whose tests are all ignored, must not leave the short run unnoticed.
#[test]
fn each_pattern_must_select_a_test_that_runs() {
    let script = r#"
        . scripts/lib.sh && . scripts/tiers/tests.sh
        cargo_test() {
            local arguments=$*
            case $arguments in
                *--ignored) echo 'slow::one: test' ;;
                *--list) printf '%s: test\n' fast::one fast::two slow::one ;;
                *) echo "ran ${arguments#*--exact }" ;;
            esac
        }
        EXCEPT=two run_in_process 1 --lib ^fast::
        run_in_process 1 --lib ^fast:: ^renamed:: || echo refused
        run_in_process 1 --lib ^slow:: ^fast:: || echo refused
    "#;
    assert_prints(script, "ran fast::one\nrefused\nrefused\n");
}

fn assert_prints(script: &str, expected: &str) {
    let output = Command::new("bash")
        .args(["-c", script])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env_remove("QUORUMLOCK_INSTALL")
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        expected,
        "{errors}"
    );
}
