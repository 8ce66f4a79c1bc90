//! quorumlock beside each store's usual client, on the same servers, which sync their logs to disk.

mod compare;
mod distance;
mod etcd;
mod etcd_bare;
mod names;
mod postgres;
mod postgres_bare;
mod zookeeper;

use harness::table::header;

/// Prints a store's rows of the first table, and returns its row of the second.
type Store = fn() -> String;

fn main() {
    if std::env::args().any(|argument| argument == "distance") {
        return distance::run();
    }
    if std::env::args().any(|argument| argument == "names") {
        return names::run();
    }
    let stores = harness::chosen::<Store>(&[
        ("postgres", postgres::run),
        ("etcd", etcd::run),
        ("zookeeper", zookeeper::run),
    ]);
    let many = compare::many();
    header(
        "store | client",
        &format!(
            "pairs a second, 1 task | {many} tasks | handovers a second, 2 clients | {many} clients"
        ),
    );
    let rows = Vec::from_iter(stores.iter().map(|run| run()));
    header(
        "store",
        "pairs a second, 500 tasks at 20 ms | longest wait of 8 clients, in turns | the same, if they drop their guards",
    );
    println!("{}", rows.join("\n"));
}
