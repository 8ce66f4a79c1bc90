//! The scripts' installer, with shell functions in place of the system's package tools.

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
