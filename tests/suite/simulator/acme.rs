//! The ACME managers of a cluster, with a CA that has the rate limits of Let's Encrypt.

use pico_core::internal::acme::{ChallengeType, Status};
use pico_sim::acme::{Cluster, DAY, HOUR, MINUTE, Policy, run_with_faults};
use pico_support::effort;

pub(crate) const NAME: &str = "example.com";

pub(crate) fn cluster(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(1, 3, policy);
    cluster.want(NAME, ChallengeType::Http01);
    cluster
}

pub(crate) fn with_certificate(policy: Policy) -> Cluster {
    let mut cluster = cluster(policy);
    cluster.run(MINUTE);
    assert!(cluster.serves(NAME), "{:#?}", cluster.log);
    cluster
}

pub(crate) fn status(cluster: &Cluster, node: usize) -> Status {
    cluster.manager(node).expect("the node is running").status().remove(0)
}

#[test]
fn no_certificate_expires_and_no_limit_is_hit_in_months_of_faults() {
    effort::on_all_cores(0..effort::of(1, 6, 400), |seed| {
        let cluster = run_with_faults(seed, 120);
        assert!(cluster.ca.issued_for(NAME).len() > 1, "seed {seed} renewed nothing");
    });
}

#[test]
fn the_same_seed_gives_the_same_run() {
    assert_eq!(run_with_faults(0, 10).log, run_with_faults(0, 10).log);
}

#[test]
fn each_name_is_issued_once_and_restarts_and_new_nodes_order_nothing() {
    let mut cluster = cluster(Policy { needs_binding: true, ..Policy::default() });
    cluster.want("*.example.com", ChallengeType::Dns01);
    cluster.want("*.example.net", ChallengeType::Dns01Command);
    cluster.run(MINUTE);
    let requests = cluster.ca.requests;
    (0..3).for_each(|node| cluster.start(node));
    cluster.replace(0);
    cluster.run(HOUR);
    for name in [NAME, "*.example.com", "*.example.net"] {
        assert!(cluster.serves(name), "{:#?}", cluster.log);
    }
    assert_eq!((cluster.ca.issued.len(), cluster.ca.accounts.len()), (3, 1));
    assert_eq!((cluster.ca.requests, cluster.ca.failed_validations), (requests, 0));
    assert!(cluster.txt_records.is_empty());
}

#[test]
fn a_new_node_that_cannot_join_waits_for_another_node_or_five_minutes() {
    for has_company in [false, true] {
        let mut cluster = Cluster::new(1, 2, Policy::default());
        cluster.kill(1);
        cluster.fail_join(0);
        cluster.want(NAME, ChallengeType::Http01);
        cluster.run(3 * MINUTE);
        assert_eq!(cluster.ca.requests, 0, "{:#?}", cluster.log);
        if has_company {
            cluster.start(1);
        }
        cluster.run(if has_company { MINUTE } else { 3 * MINUTE });
        assert!(cluster.serves(NAME), "{:#?}", cluster.log);

        // A node that has records does not wait.
        cluster.kill(1);
        cluster.start(0);
        cluster.fail_join(0);
        cluster.want("www.example.com", ChallengeType::Http01);
        cluster.run(MINUTE);
        assert!(cluster.serves("www.example.com"), "{:#?}", cluster.log);
    }
}

#[test]
fn another_node_finishes_the_order_wherever_the_ordering_node_dies() {
    for step in 1..=11 {
        let mut cluster = cluster(Policy::default());
        let mut requests = 0;
        let node = cluster.run_until_request(MINUTE, |_| {
            requests += 1;
            requests == step
        });
        cluster.kill(node.unwrap());
        cluster.run(MINUTE);
        assert!(cluster.serves(NAME), "step {step}: {:#?}", cluster.log);
        assert_eq!(cluster.ca.issued.len(), 1, "step {step}");
    }
}

#[test]
fn a_partition_costs_at_most_one_certificate_per_side() {
    let mut cluster = with_certificate(Policy::default());
    cluster.isolate(0, true);
    cluster.run(80 * DAY);
    cluster.isolate(0, false);
    cluster.run(20 * DAY);
    assert!(cluster.serves(NAME));
    assert!(cluster.ca.issued.len() <= 3, "{:#?}", cluster.log);
}

#[test]
fn without_renewal_information_renewal_depends_on_the_lifetime() {
    for (lifetime, age) in [(90 * DAY, 60 * DAY), (160 * HOUR, 80 * HOUR), (60, 30)] {
        let mut cluster =
            with_certificate(Policy { lifetime, has_ari: false, ..Policy::default() });
        cluster.run(lifetime);
        let [first, second, ..] = &cluster.ca.issued[..] else { panic!("{:#?}", cluster.log) };
        assert!((age..age + 10).contains(&(second.at - first.at)), "{:#?}", cluster.log);
        assert!(!second.is_replacement);
    }
}

#[test]
fn a_certificate_is_replaced_in_the_window_that_the_ca_suggests() {
    let mut cluster = with_certificate(Policy::default());
    cluster.run(10 * DAY);
    let window = (cluster.unix_time() + DAY, cluster.unix_time() + 2 * DAY);
    cluster.ca.issued[0].window = window;
    cluster.run(3 * DAY);
    let [_, second] = &cluster.ca.issued[..] else { panic!("{:#?}", cluster.log) };
    assert!(second.is_replacement && (window.0..window.1 + 10).contains(&second.at));
}

#[test]
fn renewal_window_after_the_expiry_is_ignored() {
    let mut cluster = with_certificate(Policy::default());
    cluster.ca.issued[0].window =
        (cluster.unix_time() + 100 * DAY, cluster.unix_time() + 101 * DAY);
    cluster.run(80 * DAY);
    assert_eq!(cluster.ca.issued.len(), 2);
}

#[test]
fn a_failed_renewal_keeps_the_certificate_and_is_reported_on_every_node() {
    let mut cluster = with_certificate(Policy::default());
    cluster.misdirected.insert(NAME.into());
    cluster.run(89 * DAY);
    assert!(cluster.serves(NAME));
    for node in 0..3 {
        let status = status(&cluster, node);
        assert!(status.failures > 20 && status.last_error.unwrap().contains("no answer found"));
    }
    cluster.misdirected.clear();
    cluster.run(DAY - HOUR);
    assert_eq!((status(&cluster, 2).failures, cluster.ca.issued.len()), (0, 2));
    assert_eq!(cluster.ca.limits_hit, [""; 0]);
}

#[test]
fn a_restart_shortens_the_backoff() {
    let mut cluster = cluster(Policy::default());
    cluster.misdirected.insert(NAME.into());
    cluster.run(5 * DAY);
    cluster.misdirected.clear();
    cluster.start(1);
    cluster.run(16 * MINUTE);
    assert!(cluster.serves(NAME));
}

#[test]
fn no_node_sends_a_request_before_retry_after() {
    let mut cluster = cluster(Policy::default());
    cluster.ca.overloaded_until = cluster.unix_time() + 50 * MINUTE;
    cluster.run(10 * MINUTE);
    (0..3).for_each(|node| cluster.start(node));
    cluster.run(39 * MINUTE);
    assert_eq!(cluster.ca.requests, 1);
    cluster.run(2 * MINUTE);
    assert!(cluster.serves(NAME));
}

#[test]
fn a_rate_limited_name_waits_while_other_names_proceed() {
    let mut cluster = Cluster::new(1, 1, Policy { has_ari: false, ..Policy::default() });
    (0..51)
        .for_each(|index| cluster.want(&format!("{index:02}.example.org"), ChallengeType::Http01));
    cluster.want(NAME, ChallengeType::Http01);
    cluster.run(HOUR);
    assert!(cluster.serves(NAME) && !cluster.serves("50.example.org"));
    cluster.run(4 * HOUR);
    assert!(cluster.serves("50.example.org"));
    assert_eq!(cluster.ca.limits_hit.len(), 1);
}

#[test]
fn many_names_are_ordered_within_the_limit_of_the_account() {
    let mut cluster = Cluster::new(1, 1, Policy { has_ari: false, ..Policy::default() });
    (0..effort::of(200, 200, 600))
        .for_each(|index| cluster.want(&format!("{index}.example"), ChallengeType::Http01));
    cluster.run(20 * MINUTE);
    assert!((140..=170).contains(&cluster.ca.issued.len()), "{}", cluster.ca.issued.len());
    cluster.run(6 * HOUR);
    assert_eq!(
        (cluster.ca.issued.len(), cluster.ca.limits_hit.len()),
        (effort::of(200, 200, 600), 0)
    );
}

#[test]
fn another_node_orders_if_the_first_cannot_reach_the_ca() {
    let mut cluster = cluster(Policy::default());
    cluster.set_offline(0, true);
    cluster.run(2 * MINUTE);
    assert!(cluster.serves(NAME), "{:#?}", cluster.log);
}

#[test]
fn a_node_with_a_wrong_clock_orders_nothing() {
    let mut cluster = with_certificate(Policy::default());
    cluster.set_clock(0, 40_000_000);
    cluster.run(DAY);
    assert_eq!(cluster.ca.issued.len(), 1);
    assert!(status(&cluster, 1).last_error.unwrap().contains("clock of node node-0"));
}

#[test]
fn an_account_that_the_ca_has_lost_is_registered_again() {
    let mut cluster = with_certificate(Policy::default());
    cluster.ca.accounts.clear();
    cluster.run(70 * DAY);
    assert_eq!((cluster.ca.issued.len(), status(&cluster, 0).failures), (2, 0));
}

#[test]
fn urls_without_https_are_not_requested() {
    let mut cluster = cluster(Policy::default());
    cluster.ca.corruption = Some(Box::new(|response| {
        response.body = String::from_utf8_lossy(&response.body).replace("https:", "http:").into();
    }));
    assert_eq!(cluster.run_until_request(MINUTE, |url| url.starts_with("http:")), None);
    assert!(cluster.log.iter().any(|line| line.contains("not an HTTPS URL")), "{:#?}", cluster.log);
}

#[test]
fn a_404_from_a_lagging_replica_does_not_lose_the_order() {
    for step in 4..=10 {
        let mut cluster = cluster(Policy::default());
        for _ in 0..step {
            cluster.run_until_request(MINUTE, |_| true);
        }
        cluster.ca.corruption = Some(Box::new(|response| {
            response.status = 404;
            response.body = r#"{"type":"urn:ietf:params:acme:error:malformed"}"#.into();
        }));
        cluster.run(30);
        assert!(cluster.serves(NAME), "step {step}: {:#?}", cluster.log);
        assert_eq!(cluster.ca.issued.len(), 1, "step {step}");
    }
}

#[test]
fn a_node_that_orders_before_it_joins_does_not_replace_the_account() {
    let mut cluster = with_certificate(Policy::default());
    cluster.replace(2);
    (0..2).for_each(|node| cluster.kill(node));
    cluster.run(HOUR);
    assert_eq!(cluster.ca.accounts.len(), 2);
    (0..2).for_each(|node| cluster.start(node));
    cluster.run(70 * DAY);
    assert_eq!(cluster.ca.issued.iter().map(|it| it.account).collect::<Vec<_>>(), [0, 1, 0]);
}

#[test]
fn a_failing_dns_command_does_not_stop_the_checks_of_other_names() {
    let mut cluster = with_certificate(Policy::default());
    cluster.misdirected.insert("_acme-challenge.example.net".into());
    cluster.want("*.example.net", ChallengeType::Dns01Command);
    cluster.run(HOUR);
    cluster.ca.issued[0].window = (cluster.unix_time(), cluster.unix_time());
    cluster.run(8 * HOUR);
    assert_eq!(cluster.ca.issued_for(NAME).len(), 2);
    assert!(cluster.log.iter().any(|line| line.contains("CleanupFailed")));
}
