//! The configuration of one endpoint of a client.

use super::error::replace_keys_with_methods;
use crate::config::{self, AGENT_KEYS, Agent, Refusal, Warning};

/// An endpoint's name, and the settings in which it differs from its client.
#[derive(Default)]
pub struct EndpointOptions {
    /// The name of the endpoint.
    pub name: String,
    /// Configuration keys of the agent, with their values.
    pub settings: Vec<(String, String)>,
    /// User names and passwords for HTTP Basic authentication.
    pub users: Vec<(String, String)>,
}

/// What an endpoint serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// HTTP requests.
    Http,
    /// Raw TCP connections.
    Tcp,
}

impl EndpointOptions {
    /// Returns a copy of a client's configuration with one listener, for the service at `addr`.
    pub(super) fn build_agent_config(
        &self,
        client: &Agent,
        protocol: Protocol,
        addr: &str,
    ) -> Result<Box<Agent>, Refusal> {
        let mut agent = Box::new(client.clone());
        self.apply_settings(&mut agent)?;
        for (user, password) in &self.users {
            match protocol {
                Protocol::Tcp => Err("cannot be enforced on a TCP endpoint".into()),
                Protocol::Http if user.contains(':') => Err("the user name has a colon".into()),
                Protocol::Http => agent.add_user(&format!("{user}:{password}")),
            }
            .map_err(|why| Refusal(format!("basic_auth: {why}")))?;
        }
        // The errors name the arguments of `pico agent`.
        let rename = |Refusal(why)| {
            Refusal(
                replace_keys_with_methods(&why)
                    .replace("ENDPOINT:", "endpoint:")
                    .replace("SERVICE", "service"),
            )
        };
        match protocol {
            Protocol::Http => config::parse_listener(&self.name, addr)
                .and_then(|(listener, tls)| agent.set_only_listener(listener, tls)),
            Protocol::Tcp => config::parse_tcp_listener(&self.name, addr)
                .and_then(|listener| agent.set_only_tcp_listener(listener)),
        }
        .map_err(rename)?;
        agent.warnings().iter().for_each(Warning::log);
        Ok(agent)
    }

    fn apply_settings(&self, agent: &mut Agent) -> Result<(), Refusal> {
        let sources = AGENT_KEYS.sources_with_overrides(None, &self.settings)?;
        let applies = |key: &str| key.starts_with("service.") || TUNNEL_KEYS.contains(&key);
        if let Some((key, _)) = self.settings.iter().find(|(key, _)| !applies(key)) {
            let others = TUNNEL_KEYS.join(", ");
            return Err(Refusal(format!(
                "{key} cannot be set for one endpoint; an endpoint accepts {others} and service.*"
            )));
        }
        agent.override_keys(sources)
    }
}

/// The keys outside `service` that can differ between the endpoints of a client.
const TUNNEL_KEYS: [&str; 3] = ["connect.tunnels", "connect.limit.streams", "grace-period"];
