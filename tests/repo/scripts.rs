//! The scripts, with mocks in place of package tools, Cargo and the container engine.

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

/// Enters a new directory that has the real scripts. `mock PATH CODE` puts a shell script there.
const SANDBOX: &str = r#"
    work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT || exit
    mkdir -p "$work"/{bin,clone/{benches,docs}} && cp -r .ci scripts docker-compose.yml "$work/clone" || exit
    cd "$work/clone" || exit
    export work PATH=$work/bin:$PATH CARGO=$work/bin/cargo
    mock() { printf '#!/bin/sh\n%s\n' "$2" >"$1" && chmod +x "$1"; }
    mock "$CARGO" 'echo "{\"target_directory\":\"$PWD/target\"}"'
"#;

/// Replaces what `scripts/release-check` runs. `check FILE` commits a change, and prints the status and the rows that ran.
const RELEASE_MOCKS: &str = r#"
    unset $(git rev-parse --local-env-vars)
    export GIT_CONFIG_GLOBAL=/dev/null
    git init -q && git config user.name test && git config user.email test@example.com && echo target >.gitignore
    for program in benches/setup "$work"/bin/{haproxy,nft,ip,chrt,ionice}; do mock "$program" true; done
    mock .ci/run '[ $1 != --steps ] || echo suite readme'
    mock scripts/test 'eval "$ON_TEST"'
    mock scripts/bench '[ $1 != --build ] || exit 0; echo $3 >>"$work/seeds"; exit ${SCORE:-0}'
    check() {
        mkdir -p "$(dirname "$1")" && echo changed >>"$1" && git add -A && git commit -qm change
        scripts/release-check >"$work/log" 2>&1
        echo $? $(sed -n 's/^==== //p' "$work/log")
    }
"#;

/// Adds the row `systems`, which runs in the background. `ON_TEST` decides what it does.
const WITH_SYSTEMS: &str = r#"
    mock .ci/run 'case $1 in --steps) echo suite systems ;; systems) scripts/test --complete --full $1 ;; esac'
"#;

#[test]
fn release_check_repeats_only_outdated_rows() {
    let script = r#"
        SCORE=1 check code.rs
        check docs/performance.md
        uniq "$work/seeds" | wc -l
        check README.md
        check docs/operations.md
        ON_TEST='touch uncommitted' check CHANGELOG.md
        check code.rs
    "#;
    let all = "swarm simulation suite manual races readme lowest highest contract-long traffic failovers released \
        scorecard-tests scorecard";
    // An earlier pass of `highest` never counts.
    let expected = format!(
        "1 {all}\n0 manual highest scorecard\n1\n0 manual readme highest\n0 suite manual readme highest\n\
        1 manual highest\n0 {all}\n"
    );
    assert_prints(&[SANDBOX, RELEASE_MOCKS, script].concat(), &expected);
}

#[test]
fn release_check_repeats_only_the_users_of_a_folder() {
    let script = r#"
        check code.rs >/dev/null
        for folder in tests/sim tests/servers benches/outages crates/cli/src; do check $folder/code.rs; done
    "#;
    let expected = "0 swarm simulation suite manual highest\n\
        0 suite manual races lowest highest contract-long traffic failovers\n\
        0 suite manual highest scorecard-tests scorecard\n\
        0 suite manual races readme lowest highest released scorecard-tests scorecard\n";
    assert_prints(&[SANDBOX, RELEASE_MOCKS, script].concat(), expected);
}

#[test]
fn release_check_repeats_only_the_users_of_a_script() {
    let script = r#"
        mock .ci/run '[ $1 != --steps ] || echo suite short'
        check code.rs >/dev/null
        for file in lowest tiers/short.sh; do check scripts/$file; done
    "#;
    let expected = "0 suite manual lowest highest\n0 suite manual short highest\n";
    assert_prints(&[SANDBOX, RELEASE_MOCKS, script].concat(), expected);
}

#[test]
fn release_check_runs_highest_only_for_newer_dependencies() {
    let script = r#"
        export ON_TEST='[ $3 != highest ] || echo ran >&3'
        echo newest $(check code.rs 3>&1 | cut -d ' ' -f 1)
        echo '[ $1 != update ]' >>"$CARGO"
        echo outdated $(check README.md 3>&1 | cut -d ' ' -f 1)
    "#;
    let expected = "newest 0\noutdated ran 0\n";
    assert_prints(&[SANDBOX, RELEASE_MOCKS, script].concat(), expected);
}

#[test]
fn release_check_runs_named_rows_but_judges_all() {
    let script = r#"
        git add -A && git commit -qm start
        for rows in 'swarm nonsense' 'swarm suite' '' swarm highest; do
            scripts/release-check $rows >"$work/log" 2>&1
            echo $? $(sed -n 's/^==== //p' "$work/log" | head -n 4)
        done
    "#;
    let expected = "2\n1 swarm suite\n0 simulation manual races readme\n1\n0 highest\n";
    assert_prints(&[SANDBOX, RELEASE_MOCKS, script].concat(), expected);
}

#[test]
fn release_check_runs_manual_only_without_the_suite() {
    let script = r#"
        export ON_TEST='[ $3 != manual ] || echo ran >&3'
        for file in code.rs README.md; do echo $file $(check $file 3>&1 | cut -d ' ' -f 1); done
        mock .ci/run '[ $1 = --steps ] && echo suite'
        echo failed suite $(check code.rs 3>&1 | cut -d ' ' -f 1)
    "#;
    let expected = "code.rs 0\nREADME.md ran 0\nfailed suite ran 1\n";
    assert_prints(&[SANDBOX, RELEASE_MOCKS, script].concat(), expected);
}

/// `systems` and `traffic` can pass only side by side. The scorecard must find the slower of them finished.
#[cfg(target_os = "linux")]
#[test]
fn release_check_overlaps_only_idle_rows() {
    let script = r#"
        rm "$work"/bin/{chrt,ionice} && mkfifo "$work/meeting"
        export ON_TEST='echo $3 $(chrt -p $$ | grep -o SCHED_IDLE) >>"$work/parts"
            case $3 in
                races) [ ! -e target/results/release/systems ] ;;
                systems) timeout 60 cat "$work/meeting" && sleep 1 ;;
                traffic) timeout 60 tee "$work/meeting" ;;
            esac'
        mock scripts/bench '[ $1 = --build ] || grep -q ^passed target/results/release/systems'
        check code.rs | cut -c 1
        grep ' ' "$work/parts"
    "#;
    let expected = "0\nsystems SCHED_IDLE\n";
    assert_prints(
        &[SANDBOX, RELEASE_MOCKS, WITH_SYSTEMS, script].concat(),
        expected,
    );
}

#[test]
fn release_check_fails_with_its_background() {
    let script = r#"
        ON_TEST='[ $3 != systems ] || { echo the cause; false; }' check code.rs | cut -c 1
        grep -c 'the cause' "$work/log"
        mock "$work/bin/chrt" false
        check code.rs | cut -c 1
    "#;
    assert_prints(
        &[SANDBOX, RELEASE_MOCKS, WITH_SYSTEMS, script].concat(),
        "1\n1\n1\n",
    );
}

/// The background row holds a pipe open, and would write to it if it were not ended.
#[test]
fn interrupted_release_check_ends_its_background() {
    let script = r#"
        git add -A && git commit -qm start && mkfifo "$work/meeting"
        export ON_TEST='case $3 in
            systems) echo >"$work/meeting"; sleep 60; echo survived >&3 ;;
            traffic) read _ <"$work/meeting"; kill -TERM $MAIN ;;
        esac'
        bash -c 'MAIN=$$ exec scripts/release-check systems traffic scorecard' 3>&1 >"$work/log" 2>&1
        echo $? $(awk '/^(systems|scorecard) / { print $2 }' "$work/log")
    "#;
    let expected = "1 unfinished not\n";
    assert_prints(
        &[SANDBOX, RELEASE_MOCKS, WITH_SYSTEMS, script].concat(),
        expected,
    );
}

#[test]
fn table_sums_the_durations() {
    let script = r#"
        . scripts/lib.sh && . scripts/tiers/table.sh && resume_table test 'a b c d'
        echo passed 61:59 1 >"$TABLE/a"; echo FAILED 0:09 1 >"$TABLE/b"; echo unfinished - 1 >"$TABLE/c"
        SECONDS=3000
        print_table | tail -n 2 | tr -s ' ' | sed '$s/:..$//'
    "#;
    let expected = "sum of the rows 62:08\nthis run 50\n";
    assert_prints(&[SANDBOX, script].concat(), expected);
}

/// The release check leaves the part `contract` to the suite, so no test of that part may depend on the tier.
#[test]
fn long_contract_tests_are_outside_the_part_contract() {
    let script = r#"
        WAITING=1 CORES=1 && . scripts/tiers/parts.sh
        marked=$(awk '/fn [a-z_]+\(/ && !/^ / { name = $0 }
            /pick\(|full\(\)/ { print FILENAME, name }
            /tier\(full/ { print FILENAME, $0 }' tests/servers/contract/*.rs)
        grep -c simultaneous_try <<<"$marked"
        grep -vE "$LONG_CONTRACT|busy_traffic|on_sentinel|on_cluster" <<<"$marked"
    "#;
    assert_prints(script, "1\n");
}

/// A part that was renamed would otherwise fail only at the next release.
#[test]
fn release_check_names_existing_parts() {
    let script = r#"
        export ON_TEST='echo $3 >>"$work/parts"'
        check code.rs | cut -c 1
        grep -vxFf "$work/known" "$work/parts"
        echo $?
    "#;
    let known = r#"scripts/test --parts >"$work/known""#;
    assert_prints(&[SANDBOX, known, RELEASE_MOCKS, script].concat(), "0\n1\n");
}

#[test]
fn tests_that_read_figures_are_found() {
    let script = r#"
        mkdir -p tests/sim/rates crates/cli/tests/cli
        echo '    read("docs/performance.md");' >tests/sim/rates/mod.rs
        echo '    // See docs/performance.md.' >tests/sim/comment.rs
        echo 'include_str!("../README.md")' >crates/cli/tests/cli/start.rs
        . scripts/lib.sh && . scripts/tiers/inputs.sh && tests_of_figures
    "#;
    let expected = "binary(repo) | binary(cli) & test(/^start::/) | binary(sim) & test(/^rates::/)";
    assert_prints(&[SANDBOX, script].concat(), expected);
}

#[test]
fn compose_gets_a_local_image_only_if_the_pull_fails() {
    let script = r#"
        mock "$work/bin/docker" 'echo $1 >>"$work/log"
            case $1 in image) exit 1 ;; pull) exit $PULL ;; import) cat >/dev/null ;; esac'
        mock scripts/demo 'echo demo >>"$work/log"'
        for program in "$work"/bin/redis-{server,cli}; do mock "$program" true; done
        for status in 0 1; do
            PULL=$status QUORUMLOCK_SERVER=redis-server .ci/run compose >&2
            echo $? $(grep -vx image "$work/log") && rm "$work/log"
        done
    "#;
    assert_prints(
        &[SANDBOX, script].concat(),
        "0 pull demo rmi\n0 pull import demo rmi\n",
    );
}

#[test]
fn cluster_names_an_unknown_command_or_node() {
    let script = "for words in 'stop 1' 'kill 7' 'up 1'; do scripts/cluster $words 2>&1 | sed 's/ *[;(].*//'; done";
    assert_prints(
        script,
        "cluster: no such command: stop\ncluster: there is no node 7\ncluster: up does not take 1\n",
    );
}

#[test]
fn cluster_refuses_a_path_as_its_port() {
    let script = r#"
        mkdir -p target/{cluster,other}
        QUORUMLOCK_CLUSTER=processes QUORUMLOCK_CLUSTER_BASE_PORT=../other scripts/cluster down
        echo $? target/*
    "#;
    assert_prints(
        &[SANDBOX, script].concat(),
        "2 target/cluster target/other\n",
    );
}

/// After a reboot, the number in a pid file can belong to a server that the script did not start.
#[test]
fn cluster_spares_the_process_of_a_stale_pid() {
    let script = r#"
        echo 'port_taken() { false; }' >>scripts/lib.sh
        mkdir -p target/cluster/24800/1/data && mkfifo ready never
        (exec -a 'redis-server 127.0.0.1:24800' bash -c 'echo >ready; read -t 60 <>never') &
        echo $! >target/cluster/24800/1/pid && read <ready
        QUORUMLOCK_CLUSTER=processes QUORUMLOCK_CLUSTER_BASE_PORT=24800 scripts/cluster down
        kill $!; wait $!; kill -l $?
    "#;
    assert_prints(&[SANDBOX, script].concat(), "TERM\n");
}

/// Replaces `docker` by an engine with the gaps of Podman 4.3 and podman-compose 1.0. A container is a file with its
/// state, and a local node is a file too. Calls that match `$REFUSE` fail, and `$MADE_IN` is the directory in the
/// labels. `cluster ARGUMENTS...` prints the script's status, the containers that it ended, and the states of all.
const ENGINE_MOCKS: &str = r#"
    unset COMPOSE_PROJECT_NAME QUORUMLOCK_CLUSTER QUORUMLOCK_CLUSTER_BASE_PORT
    export QUORUMLOCK_SERVER=$work/bin/server MADE_IN=$PWD REFUSE=nothing
    mkdir "$work/engine"
    mock "$work/bin/docker-compose" false
    mock "$QUORUMLOCK_SERVER" 'touch "$work/local$4"'
    echo 'port_taken() { grep -qsE "running|paused" "$work/engine/node${1#710}"; }
        wait_until() { true; }' >>scripts/lib.sh
    mock "$work/bin/docker" 'cd "$work/engine"
        echo "Emulate Docker CLI using podman." >&2
        case "$*" in $REFUSE | *status=restarting* | *".Label "*) echo "Error: refused" >&2; exit 125 ;; esac
        for node; do
            case "$node $*" in
                node?" inspect "*)
                    echo "$3" | sed -e "s/{{.Id}}/$node/; s/{{.State.Status}}/$(cat $node)/; s/{{[^}]*service.}}/$node/" \
                        -e "s,{{[^}]*working_dir.}},$MADE_IN,; s/{{[^}]*}}//g" ;;
                node?" compose -p clone "*" up "* | node?" unpause "*) echo running >$node ;;
                node?" pause "*) echo paused >$node ;;
                node?" kill "* | node?*" stop "*) echo exited >$node; echo "ended $node" >>"$work/log" ;;
                node?*" rm "*) rm $node ;;
            esac
        done
        [ $1 != ps ] || ls'
    cluster() {
        : >"$work/log"
        scripts/cluster "$@" 2>"$work/said"
        echo "$*:" $? $(cat "$work/log") / $(cat "$work"/engine/* 2>/dev/null | uniq -c)
    }
    said() { grep -o "$1" "$work/said"; }
"#;

#[test]
fn cluster_controls_containers_on_podman() {
    let script = r#"
        for words in up 'kill 1' 'pause 2' 'resume 2' 'restart 1 3' down; do cluster $words; done
    "#;
    let expected = "up: 0 / 5 running\n\
        kill 1: 0 ended node1 / 1 exited 4 running\n\
        pause 2: 0 / 1 exited 1 paused 3 running\n\
        resume 2: 0 / 1 exited 4 running\n\
        restart 1 3: 0 ended node3 / 5 running\n\
        down: 0 /\n";
    assert_prints(&[SANDBOX, ENGINE_MOCKS, script].concat(), expected);
}

/// Each command must fail with the engine's error, whichever of its calls the engine refuses.
#[test]
fn cluster_reports_the_errors_of_its_engine() {
    let script = r#"
        for case in ps\ {up,down,{kill,pause,resume,restart}\ 1} 'inspect down' 'kill kill 1' 'pause pause 1' \
            'stop restart 1' {rm,volume}\ {down,'restart 1 --empty'}; do
            for n in 1 2 3 4 5; do echo running >"$work/engine/node$n"; done
            if REFUSE="${case%% *} *" scripts/cluster ${case#* } 2>"$work/said"; then echo "succeeded: $case"; fi
            said "docker ${case%% *} failed" >/dev/null || echo "silent: $case"
        done
        echo done
    "#;
    assert_prints(&[SANDBOX, ENGINE_MOCKS, script].concat(), "done\n");
}

/// The engine does not answer, cannot describe the new containers, or shows other labels than Compose should have set.
#[test]
fn cluster_uses_processes_if_it_cannot_find_containers() {
    let script = r#"
        for setting in 'REFUSE=*' 'REFUSE=inspect*' MADE_IN=; do (
            export "$setting"
            cluster up | sed 's/ ended node.//g'
            ls "$work" | grep -c ^local
            cluster down
            rm "$work"/local*
        ) done
    "#;
    let expected = "up: 0 /\n5\ndown: 0 /\n".repeat(3);
    assert_prints(&[SANDBOX, ENGINE_MOCKS, script].concat(), &expected);
}

#[test]
fn moved_clone_is_told_to_run_compose_down() {
    let script = r#"
        scripts/cluster up && cd .. && mkdir moved && mv clone moved && cd moved/clone
        for words in 'kill 1' up down; do cluster $words && said '"[^"]*docker compose down"'; done
    "#;
    let expected = ["kill 1: 1", "up: 1", "down: 1"].map(|outcome| {
        format!("{outcome} / 5 running\n\"COMPOSE_PROJECT_NAME=clone docker compose down\"\n")
    });
    assert_prints(
        &[SANDBOX, ENGINE_MOCKS, script].concat(),
        &expected.concat(),
    );
}

/// Adds the volumes of the nodes to the engine, as files in `$work/volumes`. `$BEFORE` runs before each call.
/// `down` prints the script's status, the states of the containers, and the volumes.
const VOLUME_MOCKS: &str = r#"
    mkdir "$work/volumes" && mv "$work/bin/docker" "$work/bin/containers"
    mock "$work/bin/docker" 'eval "$BEFORE"
        case "$1 $2" in
            "volume ls") ls "$work/volumes" ;;
            "volume rm") shift 2 && cd "$work/volumes" && rm "$@" ;;
            *) exec containers "$@" ;;
        esac'
    fill() { for n in 1 2 3; do echo ${1:-running} >"$work/engine/node$n"; done; touch "$work/volumes/clone_node1"; }
    down() { echo $(cluster down) / $(ls "$work/volumes"); }
"#;

/// The engine still removes the containers of an interrupted `down`, so each list is outdated when it is inspected.
#[test]
fn cluster_down_outlasts_vanishing_containers() {
    let script = r#"
        fill
        BEFORE='[ $1 != inspect ] || { rm "$work/engine/$4"; exit 1; }' down
    "#;
    let script = [SANDBOX, ENGINE_MOCKS, VOLUME_MOCKS, script].concat();
    assert_prints(&script, "down: 0 / /\n");
}

/// The containers are stopped, so no port shows them.
#[test]
fn cluster_down_fails_if_nodes_or_volumes_stay() {
    let script = r#"
        for ignored in nothing 'rm *' 'volume rm *'; do
            fill exited
            BEFORE="case \$* in ${ignored// /?}) exit ;; esac" down
        done
        # Local nodes excuse only an engine that does not answer at all.
        for refused in 'inspect*' 'volume*' '*'; do
            fill exited && mkdir -p target/cluster/7101
            BEFORE="case \$* in $refused) exit 1 ;; esac" down
        done
        BEFORE='exit 1' down
        BEFORE='exit 1' QUORUMLOCK_CLUSTER=processes down
    "#;
    let expected = "down: 0 / /\n\
        down: 1 / 3 exited /\n\
        down: 1 / / clone_node1\n\
        down: 1 / 3 exited / clone_node1\n\
        down: 1 / 3 exited / clone_node1\n\
        down: 0 / 3 exited / clone_node1\n\
        down: 1 / 3 exited / clone_node1\n\
        down: 0 / 3 exited / clone_node1\n";
    let script = [SANDBOX, ENGINE_MOCKS, VOLUME_MOCKS, script].concat();
    assert_prints(&script, expected);
}

#[test]
fn cluster_down_spares_what_may_be_foreign() {
    let script = r#"
        fill exited
        MADE_IN=$work COMPOSE_PROJECT_NAME=clone down
        rm "$work"/engine/*
        COMPOSE_PROJECT_NAME=clone down && said 'volumes stay'
        down
    "#;
    let expected =
        "down: 1 / 3 exited / clone_node1\ndown: 1 / / clone_node1\nvolumes stay\ndown: 0 / /\n";
    let script = [SANDBOX, ENGINE_MOCKS, VOLUME_MOCKS, script].concat();
    assert_prints(&script, expected);
}

/// `cargo clean` removes the pid files of local nodes, and only their ports then show them.
#[test]
fn cluster_down_fails_while_a_port_is_in_use() {
    let script = r#"
        echo 'port_taken() { [ $1 = "$TAKEN" ]; }' >>scripts/lib.sh
        for mode in '' processes; do
            TAKEN=7103 QUORUMLOCK_CLUSTER=$mode cluster down && said 'in use: .*'
            TAKEN=7106 QUORUMLOCK_CLUSTER=$mode cluster down
        done
        TAKEN=7206 cluster --sentinel down
        mkdir -p target/cluster/7101/6 && TAKEN=7106 cluster down
    "#;
    let expected =
        "down: 1 /\nin use: 7103\ndown: 0 /\n".repeat(2) + "--sentinel down: 1 /\ndown: 1 /\n";
    assert_prints(&[SANDBOX, ENGINE_MOCKS, script].concat(), &expected);
}

/// Without its pid file, the user who may end the node could no longer find it.
#[test]
fn cluster_down_keeps_the_files_of_a_node_that_it_cannot_end() {
    let script = r#"
        echo 'kill() { false; }' >>scripts/lib.sh
        node=$PWD/target/cluster/7101/1 && mkdir -p "$node/data" && mkfifo "$node"/data/{ready,never}
        (cd "$node/data" && exec -a 'redis-server 127.0.0.1:7101' bash -c 'echo >ready; read -t 60 <>never') &
        echo $! >"$node/pid" && read <"$node/data/ready"
        cluster down && said 'cannot be ended' && ls "$node/pid" | wc -l | xargs
        kill $!
    "#;
    let expected = "down: 1 /\ncannot be ended\n1\n";
    assert_prints(&[SANDBOX, ENGINE_MOCKS, script].concat(), expected);
}

/// The machine has the command `docker`, but neither an engine nor a server.
#[test]
fn demo_in_memory_needs_no_engine_to_clean_up() {
    let script = r#"
        echo 'server_here() { false; }' >>scripts/lib.sh
        mkdir -p target/debug && mock target/debug/nightly_job 'echo ran $1'
        unset QUORUMLOCK_SERVER
        REFUSE='*' QUORUMLOCK_INSTALL=no TMPDIR=$work scripts/demo >"$work/out"
        echo $? $(grep ^ran "$work/out")
    "#;
    assert_prints(
        &[SANDBOX, ENGINE_MOCKS, script].concat(),
        "0 ran in-memory\n",
    );
}

/// `demo CODE` runs the code between the demo's set-up and its clean-up. All ports count as free.
const DEMO_MOCKS: &str = r#"
    mock scripts/cluster 'eval "$ON_DOWN"; echo $1 $QUORUMLOCK_CLUSTER_BASE_PORT >&3'
    demo() { TMPDIR=$work bash -ec ". scripts/lib.sh; port_taken() { false; }; own_cluster 7401; $1" 3>&1; }
    export -f demo
"#;

#[test]
fn demo_removes_only_abandoned_nodes() {
    let script = r#"
        echo beside a demo: $(demo 'demo true')
        demo 'mkdir -p target/cluster/7401; kill -KILL $$' >/dev/null
        echo after SIGKILL: $(demo true)
        echo beside a cluster: $(demo true)
    "#;
    let expected = "beside a demo: down 7401 down 7411 down 7411 down 7401\n\
        after SIGKILL: down 7401 down 7401\n\
        beside a cluster: down 7411 down 7411\n";
    assert_prints(&[SANDBOX, DEMO_MOCKS, script].concat(), expected);
}

#[test]
fn demo_fails_if_its_nodes_stay() {
    let script = r#"
        demo 'export ON_DOWN="exit 1"' >/dev/null
        echo $? target/cluster/*
    "#;
    let expected = "1 target/cluster/7401.owner\n";
    assert_prints(&[SANDBOX, DEMO_MOCKS, script].concat(), expected);
}

/// The signals go to the demo's process group, as those of a terminal do.
#[test]
fn demo_cleans_up_despite_a_second_signal() {
    let script = r#"
        setsid -w bash -ec '. scripts/lib.sh; port_taken() { false; }; own_cluster 7401
            export ON_DOWN="kill -TERM -$$"; kill -TERM -$$' 2>&1 3>&1
    "#;
    let expected =
        "down 7401\nInterrupted. Removing the nodes, which can take some seconds.\ndown 7401\n";
    assert_prints(&[SANDBOX, DEMO_MOCKS, script].concat(), expected);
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
