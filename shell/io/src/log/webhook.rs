//! Logs the results of the webhook's requests.

use super::event::PROCESS;
use pico_core::internal::history::Delivery;

/// Logs the result of one attempt.
pub(crate) fn delivery_attempted(delivery: &Delivery, result: &Result<(), String>) {
    let Delivery { endpoint, id, is_probe, .. } = delivery;
    match result {
        Ok(()) if *is_probe => tracing::info!(target: PROCESS, "webhook receiver reachable again"),
        Ok(()) => tracing::info!(target: PROCESS, %endpoint, id, "webhook delivered"),
        Err(why) => {
            let hint = "the request is retried; check webhook.url and its server";
            tracing::warn!(target: PROCESS, %endpoint, id, why, hint, "webhook failed");
        }
    }
    super::flush();
}
