//! How the ACME managers cope with slow and failing names, the CA's errors and full disks.

use crate::simulator::acme::{NAME, cluster, status, with_certificate};
use pico_core::internal::acme::{ChallengeType, RenewalState};
use pico_sim::acme::{Cluster, DAY, HOUR, MINUTE, Policy, Quirk};

const OTHER: &str = "www.example.org";

fn with_quirks(nodes: usize, quirks: &[Quirk]) -> Cluster {
    let mut cluster = Cluster::new(1, nodes, Policy { has_ari: false, ..Policy::default() });
    cluster.ca.quirks.extend(quirks);
    cluster
}

/// Replaces the response that follows the next request for `path`.
fn fail_after(cluster: &mut Cluster, path: &str, (status, kind): (u16, &str), retry_after: u64) {
    assert!(cluster.run_until_request(MINUTE, |url| url.contains(path)).is_some());
    let body = format!(r#"{{"type":"urn:ietf:params:acme:error:{kind}"}}"#);
    cluster.ca.corruption = Some(Box::new(move |response| {
        (response.status, response.body) = (status, body.into());
        response.headers.push(("Retry-After".into(), retry_after.to_string()));
    }));
}

#[track_caller]
fn assert_served_after(cluster: &mut Cluster, seconds: u64, name: &str) {
    cluster.run(seconds);
    assert!(cluster.serves(name), "{:#?}", cluster.log);
}

fn error(cluster: &Cluster) -> String {
    status(cluster, 0).last_error.unwrap_or_default()
}

#[test]
fn own_names_go_first_even_after_a_failure_and_with_an_exhausted_budget() {
    let mut cluster = with_quirks(1, &[]);
    (0..160).for_each(|index| cluster.want(&format!("{index}.example"), ChallengeType::Http01));
    cluster.want_own(NAME, ChallengeType::Http01, None);
    cluster.set_offline(0, true);
    cluster.run(10);
    cluster.set_offline(0, false);
    cluster.run(10 * MINUTE);
    assert_eq!(cluster.ca.issued[0].name, NAME);
    assert!(cluster.run_until_request(MINUTE, |url| url.contains("certificate")).is_some());
    cluster.want_own(OTHER, ChallengeType::Http01, None);
    assert_served_after(&mut cluster, 10, OTHER);
}

#[test]
fn domains_of_one_tenant_do_not_delay_those_of_another() {
    let mut cluster = with_quirks(3, &[]);
    (0..10).for_each(|index| cluster.want_for("greedy", &format!("{index}.example")));
    cluster.want_for("modest", OTHER);
    cluster.run(5 * MINUTE);
    assert_eq!((cluster.ca.issued.len(), &*cluster.ca.issued[1].name), (11, OTHER));
}

#[test]
fn failure_in_a_pending_authorization_is_reported_immediately() {
    let mut cluster = with_quirks(1, &[Quirk::StepCa]);
    cluster.misdirected.insert(NAME.into());
    cluster.want(NAME, ChallengeType::Http01);
    for (seconds, failures) in [(8, 1), (65, 2)] {
        cluster.run(seconds);
        assert!(error(&cluster).contains("no answer found"), "{:#?}", cluster.log);
        assert_eq!(status(&cluster, 0).failures, failures);
    }
}

#[test]
fn failed_challenge_is_not_validated_again_after_a_gateway_timeout() {
    let mut cluster = with_quirks(1, &[Quirk::StepCa]);
    cluster.misdirected.insert(NAME.into());
    cluster.want(NAME, ChallengeType::Http01);
    fail_after(&mut cluster, "authorization", (504, ""), 0);
    let sent = [(); 2].map(|()| cluster.run_until_request(20, |url| url.contains("http-01")));
    assert_eq!(sent, [Some(0), None]);
    assert!(error(&cluster).contains("no answer found"), "{:#?}", cluster.log);
}

#[test]
fn stalled_validation_is_reported_and_does_not_block_other_names() {
    let mut cluster = with_quirks(3, &[]);
    cluster.ca.stalled.insert(NAME.into());
    cluster.want_own(NAME, ChallengeType::Http01, None);
    cluster.want(OTHER, ChallengeType::Http01);
    assert_served_after(&mut cluster, 25, OTHER);
    assert_eq!(error(&cluster), "");
    cluster.run(5 * MINUTE);
    assert!(error(&cluster).contains("still processing") && cluster.answers_validations());
    cluster.ca.stalled.clear();
    assert_served_after(&mut cluster, 5 * MINUTE, NAME);
}

#[test]
fn failing_dns_command_does_not_block_other_names() {
    let mut cluster = with_quirks(1, &[]);
    cluster.misdirected.insert("_acme-challenge.example.com".into());
    cluster.want_own("*.example.com", ChallengeType::Dns01Command, None);
    cluster.run(HOUR);
    cluster.run_until_request(HOUR, |_| true);
    cluster.want(OTHER, ChallengeType::Http01);
    assert_served_after(&mut cluster, 40, OTHER);
}

#[test]
fn hanging_dns_command_does_not_block_other_names_on_any_node() {
    let mut cluster = with_quirks(3, &[]);
    cluster.command_time = DAY;
    cluster.want_own("*.example.com", ChallengeType::Dns01Command, None);
    for index in 0..12 {
        let name = format!("{index}.example");
        cluster.want(&name, ChallengeType::Http01);
        assert_served_after(&mut cluster, 45, &name);
        cluster.run(7 * MINUTE);
    }
    assert!(error(&cluster).contains("timed out"), "{:#?}", cluster.log);
}

#[test]
fn slow_dns_commands_run_one_at_a_time_and_their_orders_complete() {
    let mut cluster = with_quirks(3, &[]);
    cluster.command_time = 30;
    let wildcards = ["*.example.com", "*.example.net"];
    for name in wildcards {
        cluster.want_own(name, ChallengeType::Dns01Command, None);
    }
    (0..20).for_each(|index| cluster.want(&format!("{index}.example"), ChallengeType::Http01));
    assert_served_after(&mut cluster, 25, "0.example");
    assert_eq!(cluster.txt_records.len(), 1);
    assert_served_after(&mut cluster, 25, wildcards[0]);
    cluster.run(3 * MINUTE);
    let orders = cluster.log.iter().filter(|line| line.contains("Ordering")).count();
    assert_eq!((orders, cluster.ca.issued.len(), cluster.txt_records.len()), (22, 22, 0));
}

#[test]
fn error_for_a_custom_domain_does_not_delay_own_names() {
    for problem in [(429, "rateLimited"), (500, "serverInternal")] {
        let mut cluster = with_quirks(1, &[]);
        cluster.want(OTHER, ChallengeType::Http01);
        fail_after(&mut cluster, "account", problem, DAY);
        cluster.want_own(NAME, ChallengeType::Http01, None);
        assert_served_after(&mut cluster, 10, NAME);
    }
}

#[test]
fn own_name_falls_back_to_dns_and_keeps_the_challenge_that_works() {
    for dns in [ChallengeType::Dns01, ChallengeType::Dns01Command] {
        let mut cluster = with_quirks(3, &[Quirk::BlockedHttp]);
        cluster.want_own(NAME, ChallengeType::Http01, Some(dns));
        assert_served_after(&mut cluster, 20, NAME);
        cluster.run(70 * DAY);
        assert_eq!((cluster.ca.issued.len(), cluster.ca.failed_validations), (2, 1));

        cluster.misdirected.insert("_acme-challenge.example.com".into());
        cluster.run(52 * DAY);
        assert!(error(&cluster).contains("http-01") && error(&cluster).contains("dns-01"));
        cluster.ca.quirks.clear();
        cluster.renew(1, NAME);
        cluster.run(MINUTE);
        assert_eq!(
            (cluster.ca.issued.len(), status(&cluster, 0).method),
            (3, ChallengeType::Http01)
        );
        assert!(cluster.ca.limits_hit.is_empty() && cluster.txt_records.is_empty());
    }
}

#[test]
fn deactivated_account_is_replaced_once_for_the_whole_cluster() {
    for quirks in [&[][..], &[Quirk::StepCa]] {
        let mut cluster = with_certificate(Policy::default());
        cluster.ca.quirks.extend(quirks);
        cluster.ca.deactivated.insert(0);
        cluster.want(OTHER, ChallengeType::Http01);
        assert_served_after(&mut cluster, 15, OTHER);
        cluster.kill(0);
        assert_served_after(&mut cluster, 100 * DAY, NAME);
        let replacements = cluster.log.iter().filter(|line| line.contains("AccountReplaced"));
        assert_eq!((cluster.ca.accounts.len(), replacements.count()), (2, 1));
    }
}

#[test]
fn account_is_kept_if_only_a_request_is_unauthorized() {
    let mut cluster = with_certificate(Policy::default());
    cluster.want(OTHER, ChallengeType::Http01);
    fail_after(&mut cluster, "nonce", (403, "unauthorized"), 0);
    assert_served_after(&mut cluster, 15, OTHER);
    assert_eq!(cluster.ca.accounts.len(), 1);
}

#[test]
fn account_is_kept_until_its_replacement_works() {
    let mut cluster = with_certificate(Policy { needs_binding: true, ..Policy::default() });
    cluster.ca.deactivated.insert(0);
    cluster.renew(0, NAME);
    cluster.run(MINUTE);
    assert!(error(&cluster).contains("acme.eab.key-id"), "{:#?}", cluster.log);
    cluster.ca.deactivated.clear();
    cluster.run(HOUR);
    assert_eq!((cluster.ca.issued.len(), cluster.ca.accounts.len()), (2, 1));
}

#[test]
fn accounts_are_replaced_within_the_limit_of_the_ca() {
    let mut cluster = cluster(Policy::default());
    cluster.ca.deactivated.extend(0..100);
    cluster.run(HOUR);
    assert_eq!(cluster.ca.accounts.len(), 3);
}

#[test]
fn challenge_stays_published_after_a_failed_poll_or_a_long_retry_after() {
    let problems = [(502, ""), (503, "serverInternal"), (429, "rateLimited"), (200, "")];
    for (problem, retry_after) in problems.into_iter().flat_map(|it| [(it, 0), (it, DAY)]) {
        let mut cluster = with_quirks(2, &[Quirk::SlowValidation, Quirk::LongRetryAfter]);
        cluster.want(NAME, ChallengeType::Http01);
        fail_after(&mut cluster, "http-01", problem, retry_after);
        for _ in 0..90 {
            cluster.run(1);
            assert!(cluster.answers_validations(), "{problem:?}: {:#?}", cluster.log);
        }
        assert!(cluster.serves(NAME), "{problem:?}: {:#?}", cluster.log);
    }
}

#[test]
fn txt_record_of_a_suspended_order_is_removed_by_the_node_that_finishes_it() {
    let mut cluster = with_quirks(2, &[Quirk::SlowValidation, Quirk::LongRetryAfter]);
    cluster.want(NAME, ChallengeType::Dns01Command);
    cluster.run(30);
    assert_eq!(cluster.txt_records.len(), 1);
    cluster.kill(0);
    assert_served_after(&mut cluster, MINUTE, NAME);
    assert!(cluster.txt_records.is_empty());
}

#[test]
fn validation_that_fails_during_a_suspension_causes_a_backoff() {
    let mut cluster = with_quirks(1, &[Quirk::SlowValidation, Quirk::LongRetryAfter]);
    cluster.misdirected.insert(NAME.into());
    cluster.want(NAME, ChallengeType::Http01);
    cluster.run(HOUR);
    assert!(error(&cluster).contains("no answer found"), "{:#?}", cluster.log);
    assert_eq!(cluster.ca.limits_hit, [""; 0]);
}

#[test]
fn very_long_retry_after_is_capped() {
    for (problem, wait) in [((429, "rateLimited"), 6 * HOUR), ((503, "serverInternal"), HOUR)] {
        let mut cluster = cluster(Policy::default());
        fail_after(&mut cluster, "account", problem, 365 * DAY);
        cluster.run(wait - MINUTE);
        assert!(!cluster.serves(NAME));
        assert_served_after(&mut cluster, 2 * MINUTE, NAME);
    }
}

#[test]
fn any_node_renews_on_request_despite_a_backoff() {
    let mut cluster = with_certificate(Policy::default());
    // The CA reuses a recent validation.
    cluster.run(DAY);
    cluster.misdirected.insert(NAME.into());
    for (node, state, issued) in
        [(2, RenewalState::Failed, 1), (1, RenewalState::Issued, 2), (0, RenewalState::Issued, 3)]
    {
        cluster.renew(node, NAME);
        cluster.run(8);
        assert_eq!(status(&cluster, node).renewal, Some(state), "{:#?}", cluster.log);
        cluster.run(DAY);
        assert_eq!(cluster.ca.issued.len(), issued);
        cluster.misdirected.clear();
    }
    assert_eq!(cluster.ca.limits_hit, [""; 0]);
}

#[test]
fn crash_loop_orders_no_duplicate_whenever_the_disk_fills() {
    for step in 0..=11 {
        let mut cluster = with_quirks(1, &[]);
        cluster.want(NAME, ChallengeType::Http01);
        for _ in 0..step {
            cluster.run_until_request(MINUTE, |_| true);
        }
        cluster.set_disk_full(0, true);
        for _ in 0..4 {
            cluster.run(20);
            assert!(cluster.serves(NAME) || error(&cluster).contains("state-dir"), "step {step}");
            cluster.start(0);
        }
        cluster.set_disk_full(0, false);
        assert_served_after(&mut cluster, MINUTE, NAME);
        assert_eq!((cluster.ca.issued.len(), cluster.ca.accounts.len()), (1, 1), "step {step}");
    }
}

#[test]
fn full_disk_does_not_let_a_certificate_expire() {
    // Another node takes over, and a single node renews in memory shortly before the expiry.
    for (nodes, age) in [(2, 72 * HOUR), (1, 120 * HOUR)] {
        let mut cluster = with_quirks(nodes, &[]);
        cluster.ca.policy.lifetime = 6 * DAY;
        cluster.want(NAME, ChallengeType::Http01);
        cluster.run(MINUTE);
        cluster.set_disk_full(0, true);
        cluster.run(age - HOUR);
        assert_eq!(cluster.ca.issued.len(), 1);
        cluster.run(2 * HOUR);
        assert_eq!(cluster.ca.issued.len(), 2);
    }
}
