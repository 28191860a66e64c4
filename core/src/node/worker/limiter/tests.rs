use super::*;
use crate::node::worker::test_kit::{ADDRESS, at, config, conns, io, sent_to_control_plane};

fn limited(quota: Quota, most: u32, workers: u16) -> (Limiter, Io) {
    let mut config = config();
    config.workers = workers;
    config.quotas.most.insert(quota, most);
    let io = io(&config);
    (Limiter::new(&io), io)
}

fn request(limiter: &mut Limiter, io: &Io, serial: u64) -> RateVerdict {
    let [conn] = conns();
    limiter.check_rates(io.now(), RateCheck::for_address(io, conn, serial, ADDRESS.ip()))
}

/// Sends requests until one is deferred. Returns its serial number and the receipt that it awaits.
fn defer_request(limiter: &mut Limiter, io: &Io) -> (u64, RateReceipt) {
    let is_deferred = |serial: &u64| matches!(request(limiter, io, *serial), RateVerdict::Deferred);
    let serial = (0..100).find(is_deferred).unwrap();
    let (key, spent) = limiter.take_rate_usage().unwrap().remove(0);
    (serial, Rates::default().add_reported_usage(io.now(), key, spent))
}

#[test]
fn requests_over_the_rate_are_refused_until_the_bucket_refills() {
    let (mut limiter, mut io) = limited(Quota::AddressRequests, 2, 1);
    assert!(matches!(request(&mut limiter, &io, 1), RateVerdict::Allowed(_)));
    assert!(matches!(request(&mut limiter, &io, 2), RateVerdict::Allowed(_)));
    assert!(matches!(request(&mut limiter, &io, 3), RateVerdict::Refused(..)));
    io.clock.advance(at(1));
    assert!(matches!(request(&mut limiter, &io, 4), RateVerdict::Allowed(_)));
}

#[test]
fn request_beyond_a_workers_share_resumes_with_the_receipt() {
    let (mut limiter, io) = limited(Quota::AddressRequests, 100, 2);
    let (serial, receipt) = defer_request(&mut limiter, &io);
    assert!(limiter.next_resumed(at(0), &receipt.key).is_none());
    limiter.on_rate_receipt(at(0), &receipt);
    let check = limiter.next_resumed(at(0), &receipt.key).unwrap();
    assert_eq!(check.request.origin().1, serial);
    assert_eq!(limiter.deadline(), None);
}

#[test]
fn request_that_has_timed_out_does_not_resume() {
    let (mut limiter, io) = limited(Quota::AddressRequests, 100, 2);
    let (_, receipt) = defer_request(&mut limiter, &io);
    let deadline = limiter.deadline().unwrap();
    assert!(matches!(limiter.expire_wait(deadline), Some(Wait::RateLimit(..))));
    limiter.on_rate_receipt(deadline, &receipt);
    assert!(limiter.next_resumed(deadline, &receipt.key).is_none());
}

#[test]
fn client_that_becomes_an_agent_releases_both_of_its_quotas() {
    let (mut limiter, mut io) = limited(Quota::ClientConnections, 1, 1);
    let [conn] = conns();
    let mut state = QuotaState::default();
    let mut reserve =
        |port| limiter.reserve_connection(&mut io, conn, &mut state, port, ADDRESS.ip());
    assert!(reserve(Port::Admin).is_none());
    assert!(matches!(reserve(Port::Proxy), Some(ClientUsage::Connected(..))));
    assert!(state.is_pending);
    assert_eq!(limiter.deadline(), Some(at(0) + DECISION_TIMEOUT));
    assert_eq!(limiter.on_reservation(conn, &mut state, &Ok(())), Reservation::Connection);
    assert_eq!(limiter.deadline(), None);

    limiter.reserve_tunnel(&mut io, conn, &mut state, "shop".parse().unwrap(), Vec::new(), None);
    let report = limiter.release_quota(&mut io, conn, state);
    assert!(matches!(report, Some(ClientUsage::Disconnected(_))));
    assert!(matches!(
        sent_to_control_plane(&mut io).as_slice(),
        [
            ToControlPlane::Quota(QuotaRequest::Reserve { .. }),
            ToControlPlane::Quota(QuotaRequest::Release { .. })
        ]
    ));
}
