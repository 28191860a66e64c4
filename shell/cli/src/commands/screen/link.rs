//! Shows the private link of a listener.

use super::live::Event;
use super::{DisplayedListener, Screen, json, print, with_timestamp};
use pico_core::log_event::PrivateLink;
use pico_io::log::escape;
use pico_io::sys::clock::Clock;

impl Screen {
    /// Shows a listener's link, which is relative to `url`.
    pub(crate) fn show_private_link(
        &self,
        endpoint: &str,
        service: &str,
        url: &str,
        link: &PrivateLink,
    ) {
        let address = url.to_owned() + &link.target();
        let expires = link.expires().as_unix();
        let time = Clock::local(expires).map(|time| time + ", or ").unwrap_or_default();
        let place =
            if url.is_empty() { format!(" on the host of {endpoint}") } else { String::new() };
        let lines = [
            format!("Link       {}{place}", escape(&address)),
            format!("Expires    {time}when this process exits"),
        ];
        match self {
            Self::Live(live) => {
                let listed =
                    DisplayedListener { endpoint: endpoint.into(), service: service.into() };
                live.send(Event::PrivateLink(listed, lines.into()));
            }
            Self::Plain(..) => print(lines.iter().map(|line| with_timestamp(line))),
            Self::Json => {
                print(std::iter::once(json::link_event(endpoint, service, &address, expires)));
            }
            Self::Quiet => {}
        }
    }

    /// Shows that a listener's link has expired.
    pub(crate) fn show_private_link_expired(&self, endpoint: &str, service: &str) {
        let line = format!("Link       {endpoint}: expired; restart the agent for a new link");
        match self {
            Self::Live(live) => {
                let listed =
                    DisplayedListener { endpoint: endpoint.into(), service: service.into() };
                live.send(Event::PrivateLink(listed, vec![line]));
            }
            Self::Plain(..) => print(std::iter::once(with_timestamp(&line))),
            Self::Json => print(std::iter::once(json::link_expired_event(endpoint, service))),
            Self::Quiet => {}
        }
    }
}
