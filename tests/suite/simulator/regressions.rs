//! Regression tests: replays the saved cases that once violated an invariant.

use pico_sim::case::Case;
use pico_sim::kernel::Trace;
use pico_sim::run::Run;
use pico_support::effort;
use std::fs;
use std::path::PathBuf;

/// The cases that take a second or more, which do not run at the default level of effort.
const SLOW: [&str; 33] = [
    "abandoned-logins-during-a-drain.yaml",
    "agent-starts-beside-a-draining-node.yaml",
    "certificate-in-backoff-at-rest.yaml",
    "close-with-a-full-send-buffer.yaml",
    "crash-dated-in-the-future.yaml",
    "cut-off-with-an-ejected-tunnel.yaml",
    "datagram-to-a-restarting-service.yaml",
    "datagrams-to-a-dead-replica.yaml",
    "drain-beside-a-slowly-accepting-node.yaml",
    "exit-during-a-cluster-query.yaml",
    "failed-second-attempt.yaml",
    "frozen-postgres-service.yaml",
    "join-by-an-outdated-summary.yaml",
    "left-before-the-last-peer-crashed.yaml",
    "link-dialed-under-packet-loss.yaml",
    "lost-refutation.yaml",
    "mutual-death.yaml",
    "name-lost-during-a-visit.yaml",
    "name-reused-before-a-deletion-has-spread.yaml",
    "own-objects-before-the-first-copy.yaml",
    "password-added-during-a-partition.yaml",
    "peer-returns-while-the-last-nodes-drain.yaml",
    "query-to-a-node-that-exits.yaml",
    "read-after-an-interrupted-reunion.yaml",
    "refusal-dated-in-the-future.yaml",
    "refusal-during-a-change-of-rules.yaml",
    "return-by-replayed-datagrams.yaml",
    "second-handshake-of-a-forwarder.yaml",
    "session-behind-a-leaving-node.yaml",
    "slept-through-a-death.yaml",
    "outranked-agent-ends-its-grace-period.yaml",
    "upload-after-both-services-were-down.yaml",
    "upload-through-a-small-tcp-window.yaml",
];

#[test]
fn invariants_hold_in_every_regression_case() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../found");
    let files: Vec<_> =
        fs::read_dir(folder).expect("the directory of regression cases exists").collect();
    assert!(files.len() >= 2, "{files:?}");
    effort::on_all_cores(files.into_iter(), |file| {
        let path = file.expect("the directory can be listed").path();
        if effort::is_quick() && SLOW.iter().any(|name| path.ends_with(name)) {
            return;
        }
        let case = Case::load(&path).unwrap_or_else(|error| panic!("{error}"));
        let run = Run::play(case, Trace::default());
        assert!(
            run.violation().is_none(),
            "{path:?}: {}",
            run.violation().expect("an invariant was violated")
        );
    });
}
