//! Fuzzes the ACME client: a cluster works with the simulated CA while the input corrupts the CA's
//! responses and the replicated records. The simulation panics if a manager stops making progress.

use crate::acme::{Cluster, DAY, Policy};
use pico_core::internal::acme::{ChallengeType, Response};

/// The input is a sequence of corruptions, separated by 0xff. Each starts with the number of
/// responses to leave intact, its kind and an offset. The rest is the new content.
pub(super) fn play(data: &[u8]) {
    let mut parts = data.split(|byte| *byte == 0xff);
    let setup = parts.next().and_then(<[u8]>::first).copied().unwrap_or(0);
    let policy = Policy { lifetime: 6 * DAY, has_ari: setup & 1 == 0, ..Policy::default() };
    let method = [ChallengeType::Http01, ChallengeType::Dns01, ChallengeType::Dns01Command]
        [usize::from(setup) % 3];
    let mut cluster = Cluster::new(u64::from(setup), 2, policy);
    let fallback = (method == ChallengeType::Http01).then_some(ChallengeType::Dns01Command);
    cluster.want_own("example.com", method, fallback);
    for part in parts.take(16) {
        let [skipped, kind, offset, _, content @ ..] = part else { continue };
        let (offset, content) = (usize::from(*offset), content.to_vec());
        for _ in 0..skipped % 16 {
            cluster.run_until_request(4 * DAY, |_| true);
        }
        if kind % 6 == 4 {
            cluster.corrupt_record(offset, content);
        } else {
            let kind = kind % 6;
            cluster.ca.corruption = Some(Box::new(move |it| corrupt(it, kind, offset, &content)));
        }
    }
    cluster.run(DAY);
}

fn corrupt(response: &mut Response, kind: u8, offset: usize, content: &[u8]) {
    let text = String::from_utf8_lossy(content).into_owned();
    match kind {
        0 => response.body = content.to_vec().into(),
        1 => response.status = text.parse().unwrap_or(400),
        2 => {
            let mut body = response.body.to_vec();
            body.iter_mut().skip(offset).zip(content).for_each(|(old, new)| *old = *new);
            response.body = body.into();
        }
        3 => response.headers.insert(0, ("retry-after".into(), text)),
        _ => {
            let name = ["date", "location", "replay-nonce"][offset % 3];
            response.headers.insert(0, (name.into(), text));
        }
    }
}
