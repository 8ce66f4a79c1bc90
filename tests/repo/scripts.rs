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
    let output = Command::new("bash")
        .args(["-c", script])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env_remove("QUORUMLOCK_INSTALL")
        .output()
        .unwrap();

    // Each of the two names needs an update and a download.
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "unpacked\n".repeat(3) + &"begin\nend\n".repeat(4),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
