//! One conversation with the CA: an order, or a check of a certificate's renewal information. Both
//! start by fetching the directory.

use super::dates::{self, HOUR, MINUTE};
use super::failure::{Cause, Failure};
use super::http::{Request, Response};
use super::message::Challenge;
use super::objects::{self, Directory, RenewalInfo};
use super::options::CertificateSpec;
use super::order::Order;
use super::schedule::{CHECK_INTERVAL_MAX, SKEW_MAX};
use super::session::{Context, Session};
use super::store::{Account, Key, OpenOrder};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;

/// The time between checks of the renewal information, unless the CA asks for another.
const CHECK_INTERVAL: u64 = 6 * HOUR;

pub(super) enum Job {
    /// Fetching the directory before an order.
    PrepareOrder {
        spec: CertificateSpec,
        account: Box<Account>,
        open: Option<OpenOrder>,
        replaces: Option<String>,
        suspensions: u32,
    },
    Order(Box<Order>),
    /// Fetching the directory before a check of the certificate with this ARI identifier.
    PrepareCheck(String),
    CheckRenewalInfo,
}

/// What a job needs next.
pub(super) enum NextStep {
    /// Send the request, then call [`Job::receive`].
    Send(Request),
    /// Like `Send`, for a request that counts against the CA's limits. The records must be on disk
    /// first, or every restart would repeat the request.
    SendRateLimited(Request),
    /// Resume the order after at least `retry_after` seconds, and report any `failure` until then.
    Suspend { retry_after: u64, failure: Option<Failure> },
    /// Wait, then call [`Job::advance`].
    Sleep(Duration),
    /// Make the challenge available to the CA, then call [`Job::advance`].
    PublishChallenge(Challenge),
    /// The order is complete. The chain has not been checked.
    Issued { chain: String, key: Key },
    /// The check is complete, and should be repeated after `interval` seconds.
    Checked { window: Option<(u64, u64)>, interval: u64 },
}

impl Job {
    /// Starts the job, or continues it after a wait.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) -> Result<NextStep, Failure> {
        if let Self::Order(order) = self {
            return order.advance(cx);
        }
        Ok(NextStep::Send(Request::get(&cx.options.directory)))
    }

    /// Handles a request that got no response.
    pub(super) fn retry(&mut self, failure: Failure) -> Result<NextStep, Failure> {
        if let Self::Order(order) = self { order.retry(failure) } else { Err(failure) }
    }

    pub(super) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        response: &Response,
    ) -> Result<NextStep, Failure> {
        match self {
            Self::PrepareOrder { spec, account, open, replaces, suspensions } => {
                let session = Session::new(read_directory(cx, response)?, (**account).clone());
                let order =
                    Order::new(spec.clone(), session, open.take(), replaces.take(), *suspensions);
                *self = Self::Order(Box::new(order));
                self.advance(cx)
            }
            Self::Order(order) => order.receive(cx, response),
            Self::PrepareCheck(id) => {
                let Some(base) = read_directory(cx, response)?.renewal_info else {
                    return Ok(NextStep::Checked { window: None, interval: CHECK_INTERVAL_MAX });
                };
                let url = format!("{}/{id}", base.as_str().trim_end_matches('/'));
                *self = Self::CheckRenewalInfo;
                Ok(NextStep::Send(Request::get(url)))
            }
            Self::CheckRenewalInfo => read_renewal_info(cx, response),
        }
    }
}

fn read_directory(cx: &Context<'_>, response: &Response) -> Result<Directory, Failure> {
    if !response.is_success() {
        let mut failure = Failure::from_response(response, false, cx.now);
        if failure.cause == Cause::Rejected {
            failure.cause = Cause::Temporary;
        }
        return Err(failure);
    }
    // A node whose clock is wrong would replace valid certificates until it is rate limited.
    let date = response.header("date").and_then(dates::parse_http);
    if let Some(date) = date.filter(|date| date.abs_diff(cx.now) > SKEW_MAX) {
        return Err(Failure::temporary(format!(
            "the clock of node {} shows {}, but the CA's shows {}; correct the system time",
            cx.options.node,
            UnixTime::from_unix(cx.now),
            UnixTime::from_unix(date),
        )));
    }
    objects::parse(response, "directory")
}

/// Reads the response to a check. Errors count as rejections, so that they do not delay orders.
fn read_renewal_info(cx: &Context<'_>, response: &Response) -> Result<NextStep, Failure> {
    if !response.is_success() {
        return Err(Failure {
            cause: Cause::Rejected,
            ..Failure::from_response(response, true, cx.now)
        });
    }
    let info = objects::parse::<RenewalInfo>(response, "renewal window").ok();
    let window = info.and_then(|info| info.window());
    if window.is_none() {
        return Err(Failure::rejected("the CA sent an invalid renewal window"));
    }
    let interval = response.retry_after(cx.now).unwrap_or(CHECK_INTERVAL);
    Ok(NextStep::Checked { window, interval: interval.clamp(MINUTE, CHECK_INTERVAL_MAX) })
}
